//! Private keys that other users could read or replace: the member must refuse to start and explain the fix.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::Path;

use kvorum_tests::process::TestDir;
use kvorum_tests::skip::skip;

use super::MemberFlags;

fn set(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("is ours");
}

#[test]
fn loose_modes_are_repaired_and_links_or_other_owners_are_rejected() {
    let dir = TestDir::new("loose-keys");
    let place = MemberFlags::new(&dir, "a");
    let mut member = place.start();
    assert!(member.server.terminate().success());

    let pki = place.data_dir.join("pki");
    let key = pki.join("node.pem");

    for (path, loose, tight) in [(&key, 0o664, 0o600), (&pki, 0o775, 0o700)] {
        set(path, loose);

        let mut member = place.start();

        let mode = fs::metadata(path).expect("exists").permissions().mode();
        assert_eq!(mode & 0o777, tight);
        assert!(member.server.log().contains("restricted them"));
        assert!(member.server.terminate().success());
    }

    let moved = dir.path().join("node.pem");
    fs::rename(&key, &moved).expect("is ours");
    symlink(&moved, &key).expect("links");
    let (code, said) = place.refused();
    assert_eq!(code, Some(3), "{said}");
    assert!(said.contains("symbolic link"), "{said}");

    fs::rename(&moved, &key).expect("is ours");
    if chown(&key, Some(65_534), Some(65_534)).is_ok() {
        let (code, said) = place.refused();
        assert_eq!(code, Some(3), "{said}");
        assert!(said.contains("chown "), "{said}");
        chown(&key, Some(0), Some(0)).expect("is root's");
    } else {
        skip("root", "only root can change the owner of a file");
    }

    let member = place.start();
    drop(member);
}
