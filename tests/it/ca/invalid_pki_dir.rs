//! PKI files that are missing, truncated, or from another cluster or host, and data directories that cannot join.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use kvorum_tests::cli::{run_cli, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

/// Runs the member until the cluster has adopted its CA. Before that, a restart would generate a new one.
fn initialize(member: &mut Member) {
    member.start();
    member.wait_for_ca();
    member.stop();
}

#[test]
fn reports_missing_or_truncated_file_with_advice() {
    let dir = TestDir::new("lost-files");
    let mut member = Member::with_ca(&dir, "a");
    initialize(&mut member);
    let backup = dir.path().join("kept");
    for (name, advice) in [
        ("member.key", "`kvorum member rejoin TOKEN`"),
        ("ca.pem", "copy it from another one (mode 600)"),
        ("node.pem", "`kvorum member rejoin TOKEN`"),
    ] {
        let path = member.pki(name);
        fs::copy(&path, &backup).expect("the test directory is writable");
        let length = fs::metadata(&path).expect("the path exists").len();
        let file = OpenOptions::new().write(true).open(&path);
        file.expect("the test directory is writable")
            .set_len(length / 2)
            .expect("the test directory is writable");

        let (status, output) = member.start_failing();
        assert_eq!(status.code(), Some(3), "{output}");
        for part in [format!("{} is corrupt", path.display()), advice.to_owned()] {
            assert!(output.contains(&part), "{part:?} is not in {output}");
        }

        fs::remove_file(&path).expect("the test directory is writable");
        let (status, output) = member.start_failing();
        assert_eq!(status.code(), Some(3), "{output}");

        for part in [format!("{} is missing", path.display()), advice.to_owned()] {
            assert!(output.contains(&part), "{part:?} is not in {output}");
        }
        fs::copy(&backup, &path).expect("the test directory is writable");
    }

    // A temporary file left by a crash is ignored.
    fs::write(member.pki(".node.pem.new"), "half of").expect("the test directory is writable");
    member.start();
}

#[test]
fn recovers_from_interrupted_first_start() {
    let dir = TestDir::new("cut-short");
    let mut member = Member::with_ca(&dir, "a");
    initialize(&mut member);

    // The domain file is written last, so without it the member has never served.
    for name in ["domain", "node.pem", "admin.pem"] {
        fs::remove_file(member.pki(name)).expect("the path exists");
    }

    for name in ["log", "state.redb", "member.json"] {
        let path = member.data_dir.join(name);
        if path.is_dir() {
            fs::remove_dir_all(path).expect("the test directory is writable")
        } else {
            fs::remove_file(path).expect("the test directory is writable")
        }
    }

    member.start();
    member.run_ok(&["token", "list"]);
}

/// Only the member's key can decrypt the CA's keys, so a member that lost its domain file must not regenerate them.
#[test]
fn missing_domain_file_preserves_keys() {
    let dir = TestDir::new("lost-domain");
    let mut member = Member::with_ca(&dir, "a");
    initialize(&mut member);
    let names = ["member.key", "ca.pem", "node.pem", "admin.key"];
    let paths = names.map(|name| member.pki(name));
    let keys = || {
        paths
            .each_ref()
            .map(|path| fs::read(path).expect("the path exists"))
    };
    let before = keys();

    // Remove the whole directory. The CA is still in the replicated state.
    let pki_dir = member.data_dir.join("pki");
    let moved_dir = dir.path().join("away");
    fs::rename(&pki_dir, &moved_dir).expect("the test directory is writable");

    let (status, output) = member.start_failing();
    assert_eq!(status.code(), Some(3), "{output}");
    assert!(output.contains("restore it from a backup"), "{output}");
    assert!(!pki_dir.exists(), "new keys were generated");

    fs::rename(&moved_dir, &pki_dir).expect("the test directory is writable");
    let domain = fs::read(member.pki("domain")).expect("the path exists");
    fs::remove_file(member.pki("domain")).expect("the test directory is writable");
    let (status, output) = member.start_failing();
    assert_eq!(status.code(), Some(3), "{output}");

    for part in ["pki/domain is missing", "copy it from another member"] {
        assert!(output.contains(part), "{part:?} is not in {output}");
    }
    assert!(keys() == before, "the keys changed");

    fs::write(member.pki("domain"), domain).expect("the test directory is writable");
    fs::set_permissions(member.pki("domain"), fs::Permissions::from_mode(0o600))
        .expect("the test directory is writable");
    member.start();
    member.run_ok(&["token", "list"]);
}

#[test]
fn logs_foreign_member_key_and_keeps_serving() {
    let dir = TestDir::new("foreign-seal");
    let mut member = Member::with_ca(&dir, "a");
    let mut other = Member::with_ca(&dir, "b");
    initialize(&mut member);
    initialize(&mut other);
    fs::copy(other.pki("member.key"), member.pki("member.key"))
        .expect("the test directory is writable");

    member.start();
    let part = "pki/member.key is not this member's file";
    member.wait_log(|line| line.contains(part));
    fs::copy(other.pki("domain"), member.pki("domain")).expect("the test directory is writable");
    member.kill();

    member.start();
    let part = "it belongs to another cluster; see pki/domain";
    member.wait_log(|line| line.contains(part));
}

/// Runs `token list` against `member` with these roots and `identity`'s admin certificate, and returns the error.
fn token_list_error(member: &Member, ca: &Path, identity: &Member) -> String {
    let path = |path: &Path| path.to_string_lossy().into_owned();
    let args = [
        "token".to_owned(),
        "list".to_owned(),
        "--endpoints".to_owned(),
        member.url(),
        "--cacert".to_owned(),
        path(ca),
        "--cert".to_owned(),
        path(&identity.pki("admin.crt")),
        "--key".to_owned(),
        path(&identity.pki("admin.key")),
    ];
    let args: Vec<&str> = args.iter().map(String::as_str).collect();

    let rejected = member.run_cli(&args);
    assert_eq!(rejected.status.code(), Some(7), "{}", text(&rejected));
    text(&rejected)
}

#[test]
fn rejects_foreign_ca_on_both_sides() {
    let dir = TestDir::new("foreign-ca");
    let member = Member::with_ca(&dir, "a").started();
    let other = Member::with_ca(&dir, "b").started();
    let output = token_list_error(&member, &other.pki("ca.pem"), &member);
    for part in ["not signed by any CA in ", "belong to the same cluster"] {
        assert!(output.contains(part), "{part:?} is not in {output}");
    }

    let output = token_list_error(&member, &member.pki("ca.pem"), &other);
    assert!(
        output.contains("rejected the client certificate"),
        "{output}"
    );

    // The token's checksum also covers the addresses.
    let token = token_of(&other.run_ok(&["token", "create"])).to_owned();
    let (secrets, _) = token.split_once('@').expect("addresses come last");
    let forged = format!("{secrets}@127.0.0.1:1");
    let output = text(&Member::with_ca(&dir, "c").join(&forged));
    assert!(output.contains("typo"), "{output}");
}

#[test]
fn moved_data_dir_gets_certificates_for_new_names() {
    let dir = TestDir::new("moved");
    let mut member = Member::with_ca(&dir, "a");
    initialize(&mut member);
    let mut moved = Member::with_ca(&dir, "a").in_dir(dir.path().join("moved"));

    let copied = Command::new("cp")
        .arg("-a")
        .args([&member.data_dir, &moved.data_dir])
        .status();
    assert!(copied.expect("cp starts").success());

    // On the new host, the file belongs to another user.
    let log = match std::os::unix::fs::chown(moved.pki("member.key"), Some(65_534), None) {
        Ok(()) => moved.start_failing().1,
        Err(_) => "chown 0 ".to_owned(),
    };
    assert!(log.contains("chown 0 "), "{log}");

    let _ = std::os::unix::fs::chown(moved.pki("member.key"), Some(0), None);
    let url = format!("https://127.0.0.2:{}", moved.address().port());
    let moved = moved.flags(["--advertise-client-urls", &url]).started();
    moved.wait_log(|line| line.contains("renewed member certificates"));
    let list = moved.run_ok(&["ca", "status"]);
    assert!(list.contains("trust domain "), "{list}");
    let renewed = fs::read(moved.pki("node.pem")).expect("the path exists");
    assert_ne!(
        renewed,
        fs::read(member.pki("node.pem")).expect("the path exists")
    );
}

#[test]
fn join_replaces_files_only_if_it_succeeds_and_saves_the_console_url() {
    let dir = TestDir::new("replace-files");
    let member = Member::with_ca(&dir, "a").started();
    let mut other = Member::with_ca(&dir, "b");
    initialize(&mut other);
    let identity = || std::fs::read(other.data_dir.join("member.json")).expect("has a member");
    let earlier = identity();
    let create_token = || token_of(&member.run_ok(&["token", "create"])).to_owned();
    let join = |token: &str| {
        let mut command = other.cli_with_settings(&["join", token, "--replace-files"]);
        command.output().expect("starts")
    };

    let revoked = create_token();
    member.run_ok(&["token", "revoke", revoked.split('.').nth(1).expect("an ID")]);
    let rejected = join(&revoked);
    assert!(!rejected.status.success(), "{}", text(&rejected));
    assert_eq!(identity(), earlier);

    let joined = join(&create_token());
    assert!(joined.status.success(), "{}", text(&joined));
    assert_ne!(identity(), earlier);
    let kept = std::fs::read(other.data_dir.join("replaced/kept-1/member.json"));
    assert_eq!(kept.expect("the files are kept"), earlier);
    let saved = std::fs::read(other.data_dir.join("pki/listen-console-url"));
    assert_eq!(saved.expect("the URL is saved"), b"none");

    other.run_ok(&["recover", "set-aside"]);
    assert!(!other.data_dir.join("member.json").exists());
}

#[test]
fn set_aside_moves_nothing_in_a_foreign_directory() {
    let dir = TestDir::new("foreign-directory");
    let mistyped = Member::with_ca(&dir, "var");
    for folder in ["log", "cache"] {
        fs::create_dir_all(mistyped.data_dir.join(folder)).expect("the test directory is writable");
    }
    let syslog = mistyped.data_dir.join("log/syslog");
    fs::write(&syslog, "x").expect("the test directory is writable");

    let rejected = mistyped.run_cli(&["recover", "set-aside"]);

    assert!(!rejected.status.success(), "{}", text(&rejected));
    assert!(text(&rejected).contains("\"cache\""), "{}", text(&rejected));
    assert!(syslog.exists());
}

#[test]
fn join_requires_empty_data_dir() {
    let dir = TestDir::new("not-empty");
    let member = Member::with_ca(&dir, "a").started();
    let token = token_of(&member.run_ok(&["token", "create"])).to_owned();
    let mut existing_member = Member::with_ca(&dir, "b");
    initialize(&mut existing_member);

    let rejected = existing_member.join(&token);
    assert_eq!(rejected.status.code(), Some(7), "{}", text(&rejected));
    for part in [
        "already contains a member",
        "`kvorum member rejoin`",
        "another --data-dir",
    ] {
        assert!(
            text(&rejected).contains(part),
            "{part:?} is not in {}",
            text(&rejected)
        );
    }

    let mut nonempty = Member::with_ca(&dir, "c");
    fs::create_dir_all(&nonempty.data_dir).expect("the test directory is writable");
    fs::write(nonempty.data_dir.join("holiday.jpg"), "x").expect("the test directory is writable");
    let rejected = nonempty.join(&token);
    assert_eq!(rejected.status.code(), Some(7), "{}", text(&rejected));
    assert!(
        text(&rejected).contains("holiday.jpg"),
        "{}",
        text(&rejected)
    );

    fs::remove_file(nonempty.data_dir.join("holiday.jpg")).expect("the test directory is writable");
    // The token is still valid, because the cluster was never contacted.
    let joined = nonempty.join(&token);
    assert!(joined.status.success(), "{}", text(&joined));

    let again = nonempty.join(&token);
    assert!(
        again.status.success() && text(&again).contains("nothing changed"),
        "{}",
        text(&again)
    );

    // An interrupted join must not bootstrap a new cluster.
    fs::write(nonempty.pki("joining.key"), "x").expect("the test directory is writable");
    let key = nonempty.pki("joining.key");
    fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600))
        .expect("the test directory is writable");
    fs::remove_file(nonempty.data_dir.join("member.json")).expect("the path exists");

    let (status, output) = nonempty.start_failing();
    assert_eq!(status.code(), Some(3), "{output}");
    assert!(
        output.contains("repeat `kvorum join` with the same token"),
        "{output}"
    );

    let nowhere = run_cli(&nonempty.data_dir, &["member", "rejoin", &token]);
    assert!(!nowhere.status.success(), "{}", text(&nowhere));
}
