//! Commands that root runs in the directories of other users, who try to gain root's access through them.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use kvorum_tests::cli::{run_cli, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::is_root_or_skip;
use serde_json::json;

const NOBODY: u32 = 65_534;
const REJECTED: &str = "root does not follow it";

/// Returns a test directory, or `None` if the test does not run as root.
fn root_dir(name: &str) -> Option<TestDir> {
    if !is_root_or_skip() {
        return None;
    }
    Some(TestDir::new(name))
}

fn give_away(path: &Path) {
    lchown(path, Some(NOBODY), Some(NOBODY)).expect("root can change the owner");
}

fn user_dir(parent: &TestDir, name: &str) -> PathBuf {
    let dir = parent.path().join(name);
    fs::create_dir(&dir).expect("the test directory is writable");
    give_away(&dir);
    dir
}

/// Replaces `link` with a link that the unprivileged user could have created.
fn plant_link(link: &Path, target: &Path) {
    let _ = fs::remove_file(link);
    symlink(target, link).expect("the test directory is writable");
    give_away(link);
}

fn utf8(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[test]
fn renewal_runs_as_the_owner_and_follows_no_link_to_another_key() {
    let Some(dir) = root_dir("sudo-renew") else {
        return;
    };
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let app = user_dir(&dir, "app");
    member.issue(&app, "app", &["--owner=nobody"]);
    let other = dir.path().join("other");
    member.issue(&other, "app", &[]);
    let no_member = user_dir(&dir, "empty");
    let renew = |out_dir: &Path| {
        let args = ["app", "renew", "app", "--out-dir", utf8(out_dir)];
        succeeded(&run_cli(&no_member, &args))
    };

    // Root would have kept the owner of the file that it replaces.
    lchown(app.join("app.crt"), Some(0), Some(0)).expect("root can change the owner");
    renew(&app).expect("renews");
    let renewed = app.join("app.crt").metadata().expect("exists");
    assert_eq!(renewed.uid(), NOBODY);

    plant_link(&app.join("tls"), &other);
    let error = renew(&app.join("tls")).expect_err("leads to root's directory");
    assert!(error.contains(REJECTED), "{error}");

    // In a shared directory, the command stays root.
    lchown(&app, Some(0), Some(0)).expect("root can change the owner");
    for name in ["app.key", "app.crt"] {
        plant_link(&app.join(name), &other.join(name));
    }
    let error = renew(&app).expect_err("leads to root's key");
    assert!(error.contains(REJECTED), "{error}");
}

#[test]
fn links_of_another_user_lead_only_to_files_of_that_user() {
    let Some(dir) = root_dir("sudo-links") else {
        return;
    };
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let home = user_dir(&dir, "home");
    let private = dir.path().join("private");
    fs::create_dir(&private).expect("the test directory is writable");
    plant_link(&home.join("out"), &private);
    plant_link(&home.join("own"), &user_dir(&dir, "own"));

    for (index, command) in [
        "app add one --prefix=/one/ --out-dir",
        "admin add two --out-dir",
        "ca crl --out",
        "snapshot save",
    ]
    .into_iter()
    .enumerate()
    {
        let run = |link: &str| {
            let path = home.join(link).join(index.to_string());
            let args: Vec<&str> = command.split(' ').chain([utf8(&path)]).collect();
            succeeded(&member.run_cli(&args))
        };
        let error = run("out").expect_err(command);
        assert!(error.contains(REJECTED), "{command}: {error}");
        run("own").expect(command);
    }
    assert_eq!(fs::read_dir(&private).expect("exists").count(), 0);
}

#[test]
fn links_in_a_data_directory_expose_nothing() {
    let Some(dir) = root_dir("sudo-data-dir") else {
        return;
    };
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let secret = dir.path().join("secret");
    fs::write(&secret, "top secret").expect("the test directory is writable");
    let data = user_dir(&dir, "data");
    user_dir(&dir, "data/pki");
    for name in ["doctor.tmp", "pki/ca.pem", "saved.db.part"] {
        plant_link(&data.join(name), &secret);
    }
    plant_link(
        &data.join("admin.sock"),
        &member.data_dir.join("admin.sock"),
    );

    let exported = run_cli(&data, &["ca", "export"]);
    assert!(!exported.status.success(), "{}", text(&exported));

    let report = text(&run_cli(&data, &["doctor"]));
    assert!(report.contains("median fsync latency"), "{report}");
    member.run_ok(&["snapshot", "save", utf8(&data.join("saved.db"))]);
    assert_eq!(fs::read(&secret).expect("exists"), b"top secret");
}

#[test]
fn member_does_not_choose_the_files_of_an_application() {
    let dir = TestDir::new("connect-false-member");
    let socket = kvorum_pki::local_socket::listen(dir.path(), "admin.sock").expect("binds");
    socket.set_nonblocking(false).expect("a valid socket");
    let out_dir = dir.path().join("app");
    let connect = |file: &str| {
        let files = [json!({ "name": file, "content": "text", "is_private": false })];
        let body = json!({
            "name": "app", "files": files, "snippets": [], "warnings": [], "renewal": "", "archive": ""
        });
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let body = body.to_string();
                let (mut stream, _) = socket.accept().expect("accepts");
                assert!(stream.read(&mut [0; 4096]).expect("a request") > 0);
                let head = format!(
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}",
                    body.len()
                );
                write!(stream, "{head}\r\n\r\n{body}").expect("responds");
                let _ = stream.read_to_end(&mut Vec::new());
            });
            let args = [
                "app",
                "add",
                "app",
                "--prefix=/",
                "--password",
                "--out-dir",
                utf8(&out_dir),
            ];
            succeeded(&run_cli(dir.path(), &args))
        })
    };

    for file in ["./../job", ".profile", "other.password"] {
        let error = connect(file).expect_err(file);
        assert!(error.contains("unexpected file"), "{error}");
    }

    connect("app.password").expect("an expected file");
    let key = out_dir.join("app.password").metadata().expect("exists");
    assert_eq!(key.mode() & 0o777, 0o600);
}
