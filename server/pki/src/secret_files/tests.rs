//! Required owner, mode and type of secret files, and the recommended commands.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::sync::atomic::{AtomicU32, Ordering};

use super::*;
use kvorum_tests::skip::skip;

/// Temporary directory of a test, removed on drop.
struct TempDir(std::path::PathBuf);

impl TempDir {
    fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("kvorum-pki-{}-{count}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        create_dir(&path).expect("a new directory");
        Self(path)
    }

    fn mode(&self, name: &str) -> u32 {
        fs::metadata(self.0.join(name))
            .expect("it is there")
            .permissions()
            .mode()
            & 0o7777
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.0.join(name), fs::Permissions::from_mode(mode)).expect("ours");
    }
}

fn is(result: Result<(), SecretFileError>, wanted: &str) -> bool {
    result.is_err_and(|error| error.to_string().contains(wanted))
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A new certificate must not replace the old one if its key cannot be written.
#[test]
fn files_that_belong_together_change_together_or_not_at_all() {
    let dir = TempDir::new();
    let pair = |bytes: &'static [u8]| [(ADMIN_CRT, bytes), (ADMIN_KEY, bytes)];
    write_files(&dir.0, &pair(b"old"), SECRET_MODE).expect("written");
    let in_the_way = dir.0.join(temp_name(ADMIN_KEY));
    fs::create_dir(&in_the_way).expect("made");

    let error =
        write_files(&dir.0, &pair(b"new"), SECRET_MODE).expect_err("no place for the second");
    assert!(error.to_string().contains(ADMIN_KEY), "{error}");

    fs::remove_dir(&in_the_way).expect("removed");
    let read = |name| read_secret(&dir.0, name).expect("ours").expect("there");
    for name in [ADMIN_CRT, ADMIN_KEY] {
        assert_eq!(read(name).as_slice(), b"old");
    }

    assert_eq!(fs::read_dir(&dir.0).expect("ours").count(), 2);
    write_files(&dir.0, &pair(b"new"), SECRET_MODE).expect("written");
    for name in [ADMIN_CRT, ADMIN_KEY] {
        assert_eq!(read(name).as_slice(), b"new");
    }

    assert_eq!(fs::read_dir(&dir.0).expect("ours").count(), 2);
}

#[test]
fn written_files_are_readable_by_the_owner_only() {
    let dir = TempDir::new();
    for bytes in [&b"one"[..], b"", b"another"] {
        write_secret(&dir.0, SEAL_KEY, bytes).expect("written");
        let read = read_secret(&dir.0, SEAL_KEY).expect("ours").expect("there");
        assert_eq!(read.as_slice(), bytes);
        assert_eq!(dir.mode(SEAL_KEY), 0o600);
    }

    assert_eq!(dir.mode(""), 0o700);
    assert_eq!(
        fs::read_dir(&dir.0).expect("ours").count(),
        1,
        "nothing is left beside it"
    );

    check_all(&dir.0).expect("as it should be");
    assert!(read_secret(&dir.0, "absent").expect("no fault").is_none());
    remove(&dir.0, SEAL_KEY).expect("ours");
    remove(&dir.0, SEAL_KEY).expect("gone already");
    assert!(read_secret(&dir.0, SEAL_KEY).expect("no fault").is_none());
}

#[test]
fn nothing_is_written_or_removed_through_a_link_to_a_directory() {
    let dir = TempDir::new();
    let outside = TempDir::new();
    write_secret(&outside.0, SEAL_KEY, b"theirs").expect("written");
    let link = dir.0.join("linked");
    symlink(&outside.0, &link).expect("ours");

    let written = write_secret(&link, MEMBER_PEM, b"secret");
    assert!(is(written, "is a symbolic link"));
    let removed = remove(&link, SEAL_KEY);
    assert!(is(removed, "is a symbolic link"));
    assert_eq!(fs::read_dir(&outside.0).expect("ours").count(), 1);

    let file = dir.0.join("file");
    fs::write(&file, "no directory").expect("ours");
    let written = write_secret(&file, MEMBER_PEM, b"secret");
    assert!(is(written, "is not a directory"));
}

#[test]
fn leftover_temp_files_are_replaced() {
    let dir = TempDir::new();
    let outside = dir.0.join("outside");
    fs::write(&outside, "untouched").expect("ours");
    symlink(&outside, dir.0.join(".node.pem.new")).expect("ours");
    write_secret(&dir.0, MEMBER_PEM, b"new").expect("written");
    assert_eq!(fs::read(&outside).expect("ours"), b"untouched");

    // A link at the path of the file is replaced, not followed.
    symlink(&outside, dir.0.join("linked")).expect("ours");
    write_secret(&dir.0, "linked", b"new").expect("written");
    assert_eq!(fs::read(&outside).expect("ours"), b"untouched");

    assert_eq!(
        read_secret(&dir.0, "linked")
            .expect("ours")
            .expect("there")
            .as_slice(),
        b"new"
    );
}

#[test]
fn a_file_that_others_may_read_is_refused_with_the_command_that_helps() {
    let dir = TempDir::new();
    write_secret(&dir.0, MEMBER_PEM, b"key").expect("written");
    for mode in [0o644, 0o640, 0o604, 0o660, 0o601, 0o620] {
        dir.set_mode(MEMBER_PEM, mode);
        let wrong = read_secret(&dir.0, MEMBER_PEM)
            .expect_err("open to others")
            .to_string();
        let path = dir.0.join(MEMBER_PEM);
        assert!(
            wrong.ends_with(&format!("chmod 600 {}", path.display())),
            "{wrong}"
        );
        check_all(&dir.0).expect_err("open to others");
    }

    for mode in [0o600, 0o400] {
        dir.set_mode(MEMBER_PEM, mode);
        read_secret(&dir.0, MEMBER_PEM).expect("closed to others");
    }
}

#[test]
fn a_directory_that_others_may_use_is_refused_with_the_command_that_helps() {
    let dir = TempDir::new();
    check_dir(&dir.0).expect("as it was made");
    for mode in [0o755, 0o750, 0o701, 0o1777] {
        dir.set_mode("", mode);
        let wrong = check_dir(&dir.0).expect_err("open to others").to_string();
        assert!(
            wrong.ends_with(&format!("chmod 700 {}", dir.0.display())),
            "{wrong}"
        );
        create_dir(&dir.0).expect_err("one that was there is checked");
    }

    dir.set_mode("", 0o700);
    let absent = dir.0.join("absent");
    let wrong = check_dir(&absent).expect_err("not there").to_string();
    assert!(
        wrong.contains(&format!("mkdir -m 700 {}", absent.display())),
        "{wrong}"
    );

    let wrong = write_secret(&absent, "x", b"").expect_err("not there");
    assert!(wrong.to_string().contains("does not exist"), "{wrong}");
}

#[test]
fn links_and_other_things_are_refused() {
    let dir = TempDir::new();
    write_secret(&dir.0, "real", b"key").expect("written");
    symlink(dir.0.join("real"), dir.0.join("link")).expect("ours");
    let wrong = read_secret(&dir.0, "link").expect_err("a link");
    assert!(wrong.to_string().contains("is a symbolic link"), "{wrong}");

    check_all(&dir.0).expect_err("a link");
    let dir_link = dir.0.join("dir-link");
    symlink(&dir.0, &dir_link).expect("ours");
    let wrong = check_dir(&dir_link).expect_err("a link");
    assert!(wrong.to_string().contains("is a symbolic link"), "{wrong}");

    let wrong = check_dir(&dir.0.join("real")).expect_err("a file");
    assert!(wrong.to_string().contains("is not a "), "{wrong}");
    fs::create_dir(dir.0.join("dir")).expect("ours");
    let wrong = read_secret(&dir.0, "dir").expect_err("a directory");
    assert!(wrong.to_string().contains("is not a "), "{wrong}");

    // Reading a pipe would block.
    let pipe = dir.0.join("pipe");
    let made = std::process::Command::new("mkfifo")
        .arg("-m")
        .arg("600")
        .arg(&pipe)
        .status();
    assert!(made.expect("mkfifo is everywhere").success());

    let wrong = read_secret(&dir.0, "pipe").expect_err("a pipe");
    assert!(wrong.to_string().contains("is not a "), "{wrong}");
}

#[test]
fn files_of_other_users_are_rejected() {
    if !rustix::process::geteuid().is_root() {
        skip("root", "only root can change the owner of a file");
        return;
    }

    let dir = TempDir::new();
    write_secret(&dir.0, SEAL_KEY, b"key").expect("written");
    chown(dir.0.join(SEAL_KEY), Some(65_534), None).expect("root may");
    let wrong = read_secret(&dir.0, SEAL_KEY)
        .expect_err("another owner")
        .to_string();
    assert!(wrong.contains("chown 0 "), "{wrong}");

    chown(&dir.0, Some(65_534), None).expect("root may");
    let wrong = check_dir(&dir.0).expect_err("another owner");
    assert!(
        wrong.is_owner_mismatch && wrong.to_string().contains("belongs to user 65534"),
        "{wrong}"
    );
}

#[test]
fn a_file_that_is_no_key_is_not_read_to_its_end() {
    let dir = TempDir::new();
    let long = vec![b'x'; usize::try_from(FILE_BYTES_MAX).expect("small") + 1];
    write_secret(&dir.0, "long", &long).expect("written");
    let wrong = read_secret(&dir.0, "long").expect_err("too long");
    assert!(wrong.to_string().contains("is longer than"), "{wrong}");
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
