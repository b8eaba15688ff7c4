//! Permissions and ownership of private keys: the member fixes loose modes, and otherwise fails to start with advice.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::Path;

use kvorum_tests::process::TestDir;
use kvorum_tests::skip::skip;

use super::MemberFlags;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode))
        .expect("the test directory is writable");
}

#[test]
fn repairs_modes_and_rejects_links_and_foreign_owners() {
    let dir = TestDir::new("loose-keys");
    let options = MemberFlags::new(&dir, "a");
    let mut member = options.start();
    assert!(member.server.terminate().success());

    let pki = options.data_dir.join("pki");
    let key = pki.join("node.pem");

    for (path, loose, tight) in [(&key, 0o664, 0o600), (&pki, 0o775, 0o700)] {
        set_mode(path, loose);

        let mut member = options.start();

        let mode = fs::metadata(path).expect("exists").permissions().mode();
        assert_eq!(mode & 0o777, tight);
        assert!(member.server.log().contains("restricted them"));
        assert!(member.server.terminate().success());
    }

    let moved = dir.path().join("node.pem");
    fs::rename(&key, &moved).expect("the test directory is writable");
    symlink(&moved, &key).expect("links");
    let (code, output) = options.start_failing();
    assert_eq!(code, Some(3), "{output}");
    assert!(output.contains("symbolic link"), "{output}");

    fs::rename(&moved, &key).expect("the test directory is writable");
    if chown(&key, Some(65_534), Some(65_534)).is_ok() {
        let (code, output) = options.start_failing();
        assert_eq!(code, Some(3), "{output}");
        assert!(output.contains("chown "), "{output}");
        chown(&key, Some(0), Some(0)).expect("root can change the owner");
    } else {
        skip("root", "only root can change the owner of a file");
    }

    let member = options.start();
    drop(member);
}
