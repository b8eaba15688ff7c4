//! Required owner, mode and type of secret files, and the recommended commands.

use std::fs;
use std::os::unix::fs::{chown, symlink};

use super::*;
use kvorum_test_support::TempDir;
use kvorum_tests::skip::is_root_or_skip;

fn fails_with(result: Result<(), SecretFileError>, expected: &str) -> bool {
    result.is_err_and(|error| error.to_string().contains(expected))
}

/// A new certificate must not replace the old one if its key cannot be written.
#[test]
fn writes_file_set_atomically() {
    let dir = TempDir::new();
    let pair = |bytes: &'static [u8]| [(ADMIN_CRT, bytes), (ADMIN_KEY, bytes)];
    write_files(dir.path(), &pair(b"old"), SECRET_MODE).expect("written");
    let obstacle = dir.join(temp_name(ADMIN_KEY));
    fs::create_dir(&obstacle).expect("created");

    let error =
        write_files(dir.path(), &pair(b"new"), SECRET_MODE).expect_err("second file is blocked");
    assert!(error.to_string().contains(ADMIN_KEY), "{error}");

    fs::remove_dir(&obstacle).expect("removed");
    let read = |name| {
        read_secret(dir.path(), name)
            .expect("accessible")
            .expect("present")
    };
    for name in [ADMIN_CRT, ADMIN_KEY] {
        assert_eq!(read(name).as_slice(), b"old");
    }

    assert_eq!(fs::read_dir(dir.path()).expect("accessible").count(), 2);
    write_files(dir.path(), &pair(b"new"), SECRET_MODE).expect("written");
    for name in [ADMIN_CRT, ADMIN_KEY] {
        assert_eq!(read(name).as_slice(), b"new");
    }

    assert_eq!(fs::read_dir(dir.path()).expect("accessible").count(), 2);
}

#[test]
fn written_files_are_readable_by_the_owner_only() {
    let dir = TempDir::new();
    for bytes in [&b"one"[..], b"", b"another"] {
        write_secret(dir.path(), MEMBER_KEY, bytes).expect("written");
        let read = read_secret(dir.path(), MEMBER_KEY)
            .expect("accessible")
            .expect("present");
        assert_eq!(read.as_slice(), bytes);
        assert_eq!(dir.mode(MEMBER_KEY), 0o600);
    }

    assert_eq!(dir.mode(""), 0o700);
    assert_eq!(
        fs::read_dir(dir.path()).expect("accessible").count(),
        1,
        "no temporary file remains"
    );

    check_all(dir.path()).expect("valid permissions");
    assert!(
        read_secret(dir.path(), "absent")
            .expect("no error")
            .is_none()
    );
    remove(dir.path(), MEMBER_KEY).expect("accessible");
    remove(dir.path(), MEMBER_KEY).expect("already removed");
    assert!(
        read_secret(dir.path(), MEMBER_KEY)
            .expect("no error")
            .is_none()
    );
}

#[test]
fn rejects_symlinked_directory() {
    let dir = TempDir::new();
    let outside = TempDir::new();
    write_secret(outside.path(), MEMBER_KEY, b"theirs").expect("written");
    let link = dir.join("linked");
    symlink(outside.path(), &link).expect("accessible");

    let written = write_secret(&link, MEMBER_PEM, b"secret");
    assert!(fails_with(written, "is a symbolic link"));
    let removed = remove(&link, MEMBER_KEY);
    assert!(fails_with(removed, "is a symbolic link"));
    assert_eq!(fs::read_dir(outside.path()).expect("accessible").count(), 1);

    let file = dir.join("file");
    fs::write(&file, "no directory").expect("accessible");
    let written = write_secret(&file, MEMBER_PEM, b"secret");
    assert!(fails_with(written, "is not a directory"));
}

#[test]
fn leftover_temp_files_are_replaced() {
    let dir = TempDir::new();
    let outside = dir.join("outside");
    fs::write(&outside, "untouched").expect("accessible");
    symlink(&outside, dir.join(".node.pem.new")).expect("accessible");
    write_secret(dir.path(), MEMBER_PEM, b"new").expect("written");
    assert_eq!(fs::read(&outside).expect("accessible"), b"untouched");

    // A link at the path of the file is replaced, not followed.
    symlink(&outside, dir.join("linked")).expect("accessible");
    write_secret(dir.path(), "linked", b"new").expect("written");
    assert_eq!(fs::read(&outside).expect("accessible"), b"untouched");

    assert_eq!(
        read_secret(dir.path(), "linked")
            .expect("accessible")
            .expect("present")
            .as_slice(),
        b"new"
    );
}

#[test]
fn permissive_file_mode_suggests_chmod() {
    let dir = TempDir::new();
    write_secret(dir.path(), MEMBER_PEM, b"key").expect("written");
    for mode in [0o644, 0o640, 0o604, 0o660, 0o601, 0o620] {
        dir.set_mode(MEMBER_PEM, mode);
        let error = read_secret(dir.path(), MEMBER_PEM)
            .expect_err("accessible to others")
            .to_string();
        let path = dir.join(MEMBER_PEM);
        assert!(
            error.ends_with(&format!("chmod 600 {}", path.display())),
            "{error}"
        );
        check_all(dir.path()).expect_err("accessible to others");
    }

    for mode in [0o600, 0o400] {
        dir.set_mode(MEMBER_PEM, mode);
        read_secret(dir.path(), MEMBER_PEM).expect("owner only");
    }
}

#[test]
fn permissive_directory_mode_suggests_chmod() {
    let dir = TempDir::new();
    check_dir(dir.path()).expect("valid permissions");
    for mode in [0o755, 0o750, 0o701, 0o1777] {
        dir.set_mode("", mode);
        let error = check_dir(dir.path())
            .expect_err("accessible to others")
            .to_string();
        assert!(
            error.ends_with(&format!("chmod 700 {}", dir.path().display())),
            "{error}"
        );
        create_dir(dir.path()).expect_err("an existing directory is checked");
    }

    dir.set_mode("", 0o700);
    let absent = dir.join("absent");
    let error = check_dir(&absent).expect_err("missing").to_string();
    assert!(
        error.contains(&format!("mkdir -m 700 {}", absent.display())),
        "{error}"
    );

    let error = write_secret(&absent, "x", b"").expect_err("missing");
    assert!(error.to_string().contains("does not exist"), "{error}");
}

#[test]
fn rejects_symlinks_and_wrong_file_types() {
    let dir = TempDir::new();
    write_secret(dir.path(), "real", b"key").expect("written");
    symlink(dir.join("real"), dir.join("link")).expect("accessible");
    let error = read_secret(dir.path(), "link").expect_err("a link");
    assert!(error.to_string().contains("is a symbolic link"), "{error}");

    check_all(dir.path()).expect_err("a link");
    let dir_link = dir.join("dir-link");
    symlink(dir.path(), &dir_link).expect("accessible");
    let error = check_dir(&dir_link).expect_err("a link");
    assert!(error.to_string().contains("is a symbolic link"), "{error}");

    let error = check_dir(&dir.join("real")).expect_err("a file");
    assert!(error.to_string().contains("is not a "), "{error}");
    fs::create_dir(dir.join("dir")).expect("accessible");
    let error = read_secret(dir.path(), "dir").expect_err("a directory");
    assert!(error.to_string().contains("is not a "), "{error}");

    // Reading a pipe would block.
    let pipe = dir.join("pipe");
    let status = std::process::Command::new("mkfifo")
        .arg("-m")
        .arg("600")
        .arg(&pipe)
        .status();
    assert!(status.expect("mkfifo is installed").success());

    let error = read_secret(dir.path(), "pipe").expect_err("a pipe");
    assert!(error.to_string().contains("is not a "), "{error}");
}

#[test]
fn files_of_other_users_are_rejected() {
    if !is_root_or_skip() {
        return;
    }

    let dir = TempDir::new();
    write_secret(dir.path(), MEMBER_KEY, b"key").expect("written");
    chown(dir.join(MEMBER_KEY), Some(65_534), None).expect("running as root");
    let error = read_secret(dir.path(), MEMBER_KEY)
        .expect_err("another owner")
        .to_string();
    assert!(error.contains("chown 0 "), "{error}");

    chown(dir.path(), Some(65_534), None).expect("running as root");
    let error = check_dir(dir.path()).expect_err("another owner");
    assert!(
        error.is_owner_mismatch && error.to_string().contains("belongs to user 65534"),
        "{error}"
    );
}

#[test]
fn rejects_oversized_file() {
    let dir = TempDir::new();
    let long = vec![b'x'; usize::try_from(FILE_BYTES_MAX).expect("small") + 1];
    write_secret(dir.path(), "long", &long).expect("written");
    let error = read_secret(dir.path(), "long").expect_err("too long");
    assert!(error.to_string().contains("is larger than"), "{error}");
}

#[test]
fn commands_are_quoted_for_a_shell() {
    assert_eq!(
        quoted(Path::new("/var/lib/kvorum/pki")),
        "/var/lib/kvorum/pki"
    );
    assert_eq!(quoted(Path::new("/a b/$(x)")), "'/a b/$(x)'");
    assert_eq!(quoted(Path::new("it's")), r"'it'\''s'");
    assert_eq!(quoted(Path::new("")), "''");
}
