//! Permissions and ownership of private keys: the member fixes loose modes, and otherwise fails to start with advice.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::Path;

use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::{NOT_PERMITTED, skip};

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode))
        .expect("the test directory is writable");
}

#[test]
fn repairs_modes_and_rejects_links_and_foreign_owners() {
    let dir = TestDir::new("loose-keys");
    let mut member = Member::with_ca(&dir, "a").started();
    member.stop();

    let pki = member.data_dir.join("pki");
    let key = pki.join("node.pem");

    for (path, loose, tight) in [(&key, 0o664, 0o600), (&pki, 0o775, 0o700)] {
        set_mode(path, loose);

        member.start();

        let mode = fs::metadata(path).expect("exists").permissions().mode();
        assert_eq!(mode & 0o777, tight);
        assert!(member.log().contains("restricted them"));
        member.stop();
    }

    let moved = dir.path().join("node.pem");
    fs::rename(&key, &moved).expect("the test directory is writable");
    symlink(&moved, &key).expect("links");
    let (status, output) = member.start_failing();
    assert_eq!(status.code(), Some(3), "{output}");
    assert!(output.contains("symbolic link"), "{output}");

    fs::rename(&moved, &key).expect("the test directory is writable");
    if chown(&key, Some(65_534), Some(65_534)).is_ok() {
        let (status, output) = member.start_failing();
        assert_eq!(status.code(), Some(3), "{output}");
        assert!(output.contains("chown "), "{output}");
        chown(&key, Some(0), Some(0)).expect("root can change the owner");
    } else {
        skip("root", NOT_PERMITTED);
    }

    member.start();
}
