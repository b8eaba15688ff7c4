//! Tests of the data directory on a real file system.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use kvorum_core::types::{ClusterId, MemberId};
use kvorum_test_support::TempDir;

use super::{
    DataDir, DataDirError, Marker, MemberOrigin, StoredIdentity, StoredMember, delete_expendable,
    replaced_directories,
};
use crate::error::StorageError;

fn identity() -> StoredIdentity {
    StoredIdentity {
        cluster_id: ClusterId(0xcdf8_1818_e323_9d3b),
        member_id: MemberId(u64::MAX),
        name: "näme \"quoted\"\n".to_owned(),
        origin: MemberOrigin::Bootstrapping,
        members: vec![StoredMember {
            id: MemberId(7),
            name: "other".into(),
            peer_urls: vec!["https://b:2380".into()],
        }],
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("metadata").permissions().mode() & 0o7777
}

fn open_error(path: &Path) -> String {
    DataDir::open(path)
        .map(|_| ())
        .expect_err("open should fail")
        .to_string()
}

#[test]
fn creates_private_directory_layout() {
    let temp = TempDir::new();
    let path = temp.path().join("a/b/data");
    let dir = DataDir::open(&path).expect("open");
    assert_eq!((mode(&path), mode(&path.join("log"))), (0o700, 0o700));
    assert_eq!(mode(&path.join("lock")), 0o600);
    assert!(dir.identity().is_none() && dir.warnings().is_empty());
    assert!(dir.log_disk().list().expect("list").is_empty());
}

#[test]
fn identity_persists_and_cannot_change() {
    let temp = TempDir::new();
    let mut dir = DataDir::open(temp.path()).expect("open");
    dir.set_identity(identity()).expect("write");
    drop(dir);

    let mut dir = DataDir::open(temp.path()).expect("reopen");
    assert_eq!(dir.identity(), Some(&identity()));
    assert_eq!(mode(&temp.path().join("member.json")), 0o600);

    let renamed = StoredIdentity {
        name: "other".into(),
        ..identity()
    };
    dir.set_identity(renamed).expect("rename member");

    let other = StoredIdentity {
        member_id: MemberId(1),
        ..identity()
    };
    let error = dir
        .set_identity(other)
        .expect_err("another member")
        .to_string();
    assert!(
        error.contains("member ffffffffffffffff of cluster cdf81818e3239d3b"),
        "{error}"
    );
}

#[test]
fn second_open_fails_while_locked() {
    let temp = TempDir::new();
    let first = DataDir::open(temp.path()).expect("open");
    let error = open_error(temp.path());
    let expected = format!("another kvorum (pid {}) is using", std::process::id());
    assert!(
        error.contains(&expected) && error.contains("--data-dir"),
        "{error}"
    );

    drop(first);
    DataDir::open(temp.path()).expect("the lock is free");
}

#[test]
fn lock_is_released_when_process_is_killed() {
    let temp = TempDir::new();
    drop(DataDir::open(temp.path()).expect("open"));
    let lock = temp.path().join("lock");
    fs::write(&lock, "4711\n").expect("write");

    let script = format!(
        "exec 9<>{}; flock 9; echo locked; exec sleep 60",
        lock.display()
    );
    let mut child = Command::new("sh")
        .args(["-c", &script])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("a shell");

    let mut line = String::new();
    let stdout = child.stdout.as_mut().expect("a pipe");
    std::io::BufRead::read_line(&mut std::io::BufReader::new(stdout), &mut line).expect("read");
    assert_eq!(line, "locked\n");
    assert!(open_error(temp.path()).contains("(pid 4711)"));

    child.kill().expect("kill -9");
    child.wait().expect("wait");
    DataDir::open(temp.path()).expect("the lock is free");
}

#[test]
fn rejects_foreign_directory_without_changing_it() {
    let temp = TempDir::new();
    fs::write(temp.path().join("lock"), "theirs").expect("write");
    fs::write(temp.path().join("available"), "").expect("write");
    fs::set_permissions(temp.path(), PermissionsExt::from_mode(0o755)).expect("chmod");

    let error = open_error(temp.path());
    assert!(
        error.contains("\"available\"") && error.contains("empty directory"),
        "{error}"
    );
    assert_eq!(mode(temp.path()), 0o755);
    assert_eq!(
        fs::read_to_string(temp.path().join("lock")).expect("read"),
        "theirs"
    );

    let etcd = TempDir::new();
    fs::create_dir_all(etcd.path().join("member/snap")).expect("mkdir");
    let error = open_error(etcd.path());
    assert!(
        error.contains("etcd member") && error.contains("kvorum migrate import"),
        "{error}"
    );
}

#[test]
fn rejects_file_as_data_dir() {
    let temp = TempDir::new();
    let file = temp.path().join("file");
    fs::write(&file, "").expect("write");
    for path in [file.clone(), file.join("below")] {
        let error = DataDir::open(&path)
            .map(|_| ())
            .expect_err("should be rejected");
        assert!(matches!(error, DataDirError::NotADirectory(_)), "{error}");
    }
}

#[test]
fn restricts_permissions_with_warning() {
    let temp = TempDir::new();
    fs::set_permissions(temp.path(), PermissionsExt::from_mode(0o755)).expect("chmod");
    let dir = DataDir::open(temp.path()).expect("open");
    assert_eq!(mode(temp.path()), 0o700);
    assert!(
        dir.warnings()[0].contains("mode 0755"),
        "{:?}",
        dir.warnings()
    );
}

#[test]
fn allows_symlink_only_for_data_dir_itself() {
    let temp = TempDir::new();
    let real = temp.path().join("real");
    let link = temp.path().join("link");
    fs::create_dir(&real).expect("mkdir");
    symlink(&real, &link).expect("link");

    let dir = DataDir::open(&link).expect("open");
    assert_eq!(dir.path(), fs::canonicalize(&real).expect("resolve"));
    drop(dir);
    for name in ["lock", "log", "state.redb", "member.json"] {
        let path = real.join(name);
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir(&path));
        symlink("/dev/null", &path).expect("link");
        let error = open_error(&real);
        assert!(
            error.contains(name) && error.contains("a symbolic link"),
            "{error}"
        );
        fs::remove_file(&path).expect("remove");
    }

    fs::create_dir(real.join("state.redb")).expect("mkdir");
    assert!(open_error(&real).contains("\"state.redb\", which is a directory"));
}

#[test]
fn rejects_corrupt_newer_or_missing_identity() {
    let temp = TempDir::new();
    drop(DataDir::open(temp.path()).expect("open"));
    let file = temp.path().join("member.json");
    let newer = r#"{"format":9,"anything":"else"}"#;
    for text in [
        "",
        "{",
        "null",
        "[]",
        r#"{"format":3}"#,
        r#"{"format":-1}"#,
        r#"{"format":3,"cluster_id":"xyz","member_id":"1","name":""}"#,
    ] {
        fs::write(&file, text).expect("write");
        let error = DataDir::open(temp.path()).map(|_| ()).expect_err(text);
        assert!(
            matches!(error, DataDirError::Storage(StorageError::Corrupt { .. })),
            "{error}"
        );
    }

    fs::write(&file, newer).expect("write");
    let error = open_error(temp.path());
    assert!(
        error.contains("has format 9, and this version of kvorum reads only format 3"),
        "{error}"
    );

    fs::remove_file(&file).expect("remove");
    fs::write(temp.path().join("state.redb"), "x").expect("write");
    assert!(open_error(temp.path()).contains("the file is missing, but state.redb exists"));
}

#[test]
fn rejects_older_format() {
    let temp = TempDir::new();
    let text = r#"{"format":1,"cluster_id":"1","member_id":"2","name":"old"}"#;
    fs::write(temp.path().join("member.json"), text).expect("write");

    let error = open_error(temp.path());
    assert!(error.contains("member.json has format 1"), "{error}");
}

/// Gives a data directory the files of a member, each with the same content.
fn fill(path: &Path, content: &str) -> DataDir {
    let dir = DataDir::open_without_identity(path).expect("open");
    for name in ["member.json", "state.redb"] {
        fs::write(path.join(name), content).expect("write");
    }
    dir
}

#[test]
fn only_expendable_files_are_deleted_for_their_space() {
    let temp = TempDir::new();
    let path = temp.path().canonicalize().expect("exists");
    let kept = fill(&path, "kept").set_aside(true).expect("move");
    let last = fill(&path, "corrupt").set_aside(false).expect("move");

    assert_eq!(
        delete_expendable(&path).expect("delete"),
        Some(last.clone())
    );
    assert_eq!(replaced_directories(&path), std::slice::from_ref(&kept));

    // Without the mark.
    fs::create_dir(&last).expect("create");
    assert_eq!(delete_expendable(&path).expect("delete"), None);
    assert_eq!(replaced_directories(&path), [kept, last]);
}

#[test]
fn reinstating_keeps_the_current_member_and_can_be_resumed() {
    let temp = TempDir::new();
    let path = temp.path().canonicalize().expect("exists");
    let content = |dir: &Path| {
        ["member.json", "state.redb"].map(|name| fs::read_to_string(dir.join(name)).expect("read"))
    };
    let first = fill(&path, "first").set_aside(true).expect("move");

    let dir = fill(&path, "second");
    dir.reinstate(&path.join("replaced/kept-9"))
        .expect_err("no such member");
    let second = dir.reinstate(&first).expect("move").expect("has a member");
    assert_eq!(content(&path), ["first"; 2]);
    assert_eq!(content(&second), ["second"; 2]);
    assert_eq!(replaced_directories(&path), std::slice::from_ref(&second));

    // The way back is interrupted after its first file.
    dir.set_aside(true).expect("move");
    Marker::Restoring
        .set(&path, &second.display().to_string())
        .expect("write");
    fs::rename(second.join("state.redb"), path.join("state.redb")).expect("move");

    let dir = DataDir::open_without_identity(&path).expect("open");
    assert_eq!(dir.reinstate(&second).expect("move"), None);
    assert_eq!(content(&path), ["second"; 2]);
    assert_eq!(content(&first), ["first"; 2]);
    assert!(!Marker::Restoring.is_set(&path));
}

#[test]
fn directory_of_corrupt_files_becomes_a_kept_one() {
    let temp = TempDir::new();
    let path = temp.path().canonicalize().expect("exists");
    fill(&path, "rejoined").set_aside(true).expect("move");
    fs::create_dir(path.join("corrupt")).expect("create");
    fs::write(path.join("corrupt/state.redb"), "salvage").expect("write");

    for _ in 0..2 {
        DataDir::open(&path).expect("opens");

        let contents: Vec<_> = replaced_directories(&path)
            .iter()
            .map(|dir| fs::read_to_string(dir.join("state.redb")).expect("read"))
            .collect();
        assert_eq!(contents, ["rejoined", "salvage"]);
        assert!(!path.join("corrupt").exists());
    }
}

#[test]
fn kept_file_of_unknown_format_stays_with_the_host() {
    let temp = TempDir::new();
    let path = temp.path().canonicalize().expect("exists");
    let kept = path.join("notifications.json.1.kept");
    fs::write(&kept, "later").expect("write");

    fill(&path, "rejoined").set_aside(false).expect("move");

    assert_eq!(fs::read_to_string(kept).expect("read"), "later");
}

#[test]
fn setting_data_aside_overwrites_only_last() {
    let temp = TempDir::new();
    let path = temp.path().canonicalize().expect("exists");
    fill(&path, "rejoined").set_aside(false).expect("move");

    for (content, is_kept) in [("a", true), ("b", false), ("c", true), ("d", false)] {
        let dir = fill(&path, content);
        dir.set_data_aside(is_kept).expect("move");
        assert!(path.join("member.json").exists());

        // A start after a crash creates an empty log, and repeats the call.
        fs::create_dir_all(path.join("log")).expect("create");
        assert_eq!(dir.set_data_aside(false).expect("move"), None);
    }

    let contents: Vec<_> = replaced_directories(&path)
        .iter()
        .map(|dir| fs::read_to_string(dir.join("state.redb")).expect("read"))
        .collect();
    assert_eq!(contents, ["a", "c", "d"]);
}

#[test]
fn interrupted_move_of_the_data_is_completed_and_kept() {
    let temp = TempDir::new();
    let path = temp.path().canonicalize().expect("exists");
    let dir = fill(&path, "old");
    fs::create_dir(path.join("log")).expect("create");
    fs::write(path.join("log/1.seg"), "old").expect("write");

    // Undo the last step.
    let kept = dir.set_data_aside(true).expect("move").expect("has data");
    fs::rename(kept.join("state.redb"), path.join("state.redb")).expect("move");

    assert_eq!(dir.set_data_aside(false).expect("move"), Some(kept.clone()));
    for name in ["member.json", "log/1.seg", "state.redb"] {
        assert_eq!(fs::read_to_string(kept.join(name)).expect("read"), "old");
    }
}
