//! The folder of a file exporter: one directory for its whole life, whoever owns it and whenever the exporter dies.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Instant;

use kvorum_tests::cli::Host;
use kvorum_tests::member::Member;
use kvorum_tests::process::{Process, TestDir, kvorum_bin};
use kvorum_tests::skip::{can_unshare_or_skip, is_root_or_skip};
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use rustix::process::Signal;

use super::doubts::run;
use super::exporter::{
    FOLLOW, exported, files, follow, follow_command, read, terminate, wait_for, wait_log,
};
use super::files::write;

const NOBODY: u32 = 65534;

fn metadata(dir: &TestDir, name: &str) -> fs::Metadata {
    fs::metadata(dir.path().join(name)).expect(name)
}

/// Starts an exporter as systemd does, and waits until it reports ready.
fn follow_until_ready(member: &Member, flags: &[&str]) -> Process {
    let path = member.dir().path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("binds");
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("sets");

    let mut command = follow_command(member, flags);
    command.env("NOTIFY_SOCKET", &path);
    let exporter = Process::spawn(command, "exporter");
    loop {
        let mut message = [0; 256];
        match socket.recv(&mut message) {
            Ok(_) if message.starts_with(b"READY=1") => break,
            Err(error) if error.kind() != ErrorKind::Interrupted => {
                panic!("{error}: {}", exporter.log())
            }
            _ => {}
        }
    }
    fs::remove_file(path).expect("removes");
    exporter
}

#[test]
fn prepared_folder_stays_the_same_directory_and_gets_runnable_scripts() {
    let dir = TestDir::new("exporter-prepared");
    let member = Member::plain(&dir).started();
    let out = dir.path().join("out");
    fs::create_dir(&out).expect("creates");
    fs::set_permissions(&out, Permissions::from_mode(0o775)).expect("sets");
    let identity = || (metadata(&dir, "out").ino(), metadata(&dir, "out").mode());
    let prepared = identity();

    // An empty prefix does not keep it from starting.
    let _exporter = follow_until_ready(&member, &["--mode=640", "--check=test -e imported"]);
    assert_eq!(metadata(&dir, ".out.kvorum").mode() & 0o777, 0o700);
    write(&dir, "imported", "");
    member.run_ok(&["put", "/f/hooks/run", "#!/bin/sh"]);
    member.run_ok(&["put", "/f/hooks/text", "1"]);
    wait_for("hooks/run=#!/bin/sh hooks/text=1", || exported(&dir));
    let modes = ["out/hooks/run", "out/hooks/text"].map(|name| metadata(&dir, name).mode() & 0o777);
    assert_eq!(modes, [0o750, 0o640]);

    fs::set_permissions(out.join("hooks/run"), Permissions::from_mode(0o666)).expect("sets");
    member.run_ok(&["put", "/f/hooks/text", "2"]);
    wait_for("750", || {
        format!("{:o}", metadata(&dir, "out/hooks/run").mode() & 0o777)
    });

    member.run_ok(&["del", "--prefix", "/f/"]);
    until(|| {
        (!out.join("hooks").exists())
            .then_some(())
            .ok_or("the directory stays")
    });
    assert_eq!(identity(), prepared);

    // No value stays on the disk.
    let kept = || files(&dir.path().join(".out.kvorum")).map(|files| files.len());
    wait_for("Ok(0)", || format!("{:?}", kept()));
}

#[test]
fn planted_links_are_replaced_and_never_followed() {
    let dir = TestDir::new("exporter-links");
    let member = Member::plain(&dir).started();
    let out = dir.path().join("out");
    write(&dir, "victim/a", "1");
    for key in ["/f/a", "/f/sub/a"] {
        member.run_ok(&["put", key, "1"]);
    }
    let _exporter = follow(&member, &["--check=true"]);
    wait_for("a=1 sub/a=1", || exported(&dir));

    fs::remove_file(out.join("a")).expect("removes");
    fs::remove_dir_all(out.join("sub")).expect("removes");
    for (target, name) in [
        ("../victim/a", "a"),
        ("../victim", "sub"),
        ("../victim", "stray"),
    ] {
        symlink(target, out.join(name)).expect("links");
    }
    member.run_ok(&["put", "/f/sub/a", "2"]);

    wait_for("a=1 sub/a=2", || exported(&dir));
    assert!(!out.join("a").is_symlink());
    assert_eq!(read(&dir, "victim/a"), "1");
}

#[test]
fn files_get_an_owner_from_the_flag_or_from_the_command() {
    if !is_root_or_skip() {
        return;
    }
    let dir = TestDir::new("exporter-owner");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "1"]);
    member.run_ok(&["put", "/f/sub/b", "1"]);

    let exporter = follow(
        &member,
        &["--exec=chown -R 1234 out && cat out/a >>reloads"],
    );
    wait_for("1", || read(&dir, "reloads"));
    member.run_ok(&["put", "/f/a", "2"]);
    wait_for("12", || read(&dir, "reloads"));
    exporter.signal(Signal::HUP);
    wait_log(&exporter, "up to date");
    assert_eq!(terminate(exporter), Some(0));

    let exporter = follow(&member, &["--owner=65534:65534"]);
    wait_log(&exporter, "switched");
    for name in ["out", "out/a", "out/sub", "out/sub/b"] {
        let found = metadata(&dir, name);
        assert_eq!((found.uid(), found.gid()), (NOBODY, NOBODY), "{name}");
    }
    assert_eq!(terminate(exporter), Some(0));

    // The owner could change a staged file through a link to its own.
    let check = r#"--check=test -z "$(find "$KVORUM_DIR" ! -user root)""#;
    member.run_ok(&["put", "/f/a", "3"]);
    let exporter = follow(&member, &["--owner=65534:65534", check]);
    wait_for("a=3 sub/b=1", || exported(&dir));
    assert_eq!(terminate(exporter), Some(0));

    chown(dir.path().join(".out.kvorum"), Some(NOBODY), None).expect("changes");
    let mut exporter = follow(&member, &[]);
    wait_log(&exporter, "another user owns it");
    assert!(!exporter.wait_exit().success());
}

#[test]
fn folder_can_be_a_mount_point() {
    if !can_unshare_or_skip("mount namespaces", "-rm") {
        return;
    }
    let dir = TestDir::new("exporter-mount");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "1"]);
    member.run_ok(&["put", "/f/b", "1"]);

    let script = r#"mkdir out && mount -t tmpfs none out && mkdir out/lost+found && exec "$@""#;
    let mut command = Host::LOCAL.command("unshare");
    command.args(["-rm", "sh", "-c", script, "sh"]);
    command
        .arg(kvorum_bin())
        .args(FOLLOW)
        .arg(r#"--check=test -s "$KVORUM_DIR/b""#);
    command
        .arg("--data-dir")
        .arg(&member.data_dir)
        .current_dir(dir.path());
    let exporter = Process::spawn(command, "exporter");
    wait_log(&exporter, "switched");

    let out = Path::new("/proc").join(format!("{}/cwd/out", exporter.pid()));
    member.run_ok(&["put", "/f/a", "2"]);
    wait_for("2", || {
        fs::read_to_string(out.join("a")).expect("the file stays")
    });
    assert!(out.join("lost+found").exists());
}

#[test]
fn folder_of_0_6_0_is_taken_over_without_a_reload() {
    let dir = TestDir::new("exporter-upgrade");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "1"]);
    for (name, text) in [
        ("out/a", "1"),
        ("out/.kvorum-export", ""),
        (".out.kvorum/7/a", "old"),
    ] {
        write(&dir, name, text);
        fs::set_permissions(dir.path().join(name), Permissions::from_mode(0o600)).expect("sets");
    }

    let exporter = follow(&member, &["--exec=cat out/a >>reloads"]);
    wait_log(&exporter, "up to date");
    member.run_ok(&["put", "/f/a", "2"]);
    wait_for("2", || read(&dir, "reloads"));
    assert!(!dir.path().join(".out.kvorum/7").exists());
}

#[test]
fn update_whose_work_directory_is_lost_is_a_failure_until_the_next_one() {
    let dir = TestDir::new("exporter-lost-work");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "/f/a", "2"]);
    for name in ["out/a", "out/.kvorum-export", "out/.kvorum-new.1"] {
        write(&dir, name, "1");
    }

    let exporter = follow_until_ready(&member, &["--exec=cat out/a >>reloads"]);
    wait_log(&exporter, "failed to complete an interrupted update");
    wait_for("2", || read(&dir, "reloads"));
    assert_eq!(exported(&dir), "a=2");
}

#[test]
fn interrupted_update_is_completed_before_ready_without_a_cluster() {
    const FILES: usize = 300;

    let dir = TestDir::new("exporter-crash");
    let mut member = Member::plain(&dir).started();
    let name = |number: usize| format!("a/b/c/d/{number:03}");
    let (first, last) = (
        format!("out/{}", name(0)),
        format!("out/{}", name(FILES - 1)),
    );
    let exec = ["--exec=cat out/a/b/c/d/* >reloaded"];

    // The exporter is killed after its first rename. On a loaded host that can be too late, and then it is repeated.
    let mut versions = 0..;
    let version = until(|| {
        let version = format!("{}\n", versions.next().expect("is endless"));
        for number in 0..FILES {
            write(&dir, format!("config/{}", name(number)), &version);
        }
        run(&member, "keys import config --prefix /f/ --prune --yes").expect("imports");

        let mut exporter = follow(&member, &exec);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while read(&dir, &first) != version {
            assert!(Instant::now() < deadline, "{}", exporter.log());
        }
        exporter.kill();
        (read(&dir, &last) != version)
            .then_some(version)
            .ok_or("the update was complete")
    });
    member.stop();
    write(&dir, "reloaded", "no");

    // Without one of the new files, it can only say so.
    let names = fs::read_dir(dir.path().join("out"))
        .expect("lists")
        .flatten();
    let is_new = |path: &Path| path.to_string_lossy().contains(".kvorum-new");
    let new = names
        .map(|entry| entry.path())
        .find(|path| is_new(path))
        .expect("a file is left");
    fs::rename(&new, dir.path().join("aside")).expect("renames");
    let exporter = follow_until_ready(&member, &exec);
    wait_log(&exporter, "failed to complete an interrupted update");
    wait_log(&exporter, "failed to read the keys");
    assert_eq!(terminate(exporter), Some(0));
    assert_eq!(read(&dir, "reloaded"), "no");

    fs::rename(dir.path().join("aside"), &new).expect("renames");
    let _exporter = follow_until_ready(&member, &exec);
    let found = files(&dir.path().join("out")).expect("lists");
    assert!(
        found.len() == FILES && found.values().all(|text| *text == version),
        "{found:?}"
    );
    wait_for(&version.repeat(FILES), || read(&dir, "reloaded"));
}
