//! Client enrollment: one command with a token obtains a certificate on a host that has none of the cluster's files.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use kvorum_pki::JoinToken;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::{text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::tls::Files;

/// Creates a token for an `app` or an `admin`, and extracts it from the printed command.
fn client_token(member: &Member, role: &str, user: &str) -> String {
    let access: &[&str] = if role == "app" { &["--all-keys"] } else { &[] };
    let line = member.run_ok(&[&[role, "add", user, "--remote"], access].concat());
    let token = token_of(&line);
    assert_eq!(line, format!("kvorum {role} add {user} --token {token}\n"));
    token.to_owned()
}

/// Runs the binary without access to any member's certificates.
fn kvorum(args: &[&str]) -> Output {
    let mut command = Command::new(kvorum_bin());
    let missing_dir = "/nonexistent/kvorum";
    command.args(args).env("KVORUM_DATA_DIR", missing_dir);
    command.output().expect("the binary starts")
}

fn enroll(token: &str, out: &Path) -> Output {
    enroll_as("app", "app", token, out)
}

fn enroll_as(role: &str, user: &str, token: &str, out: &Path) -> Output {
    kvorum(&[
        role,
        "add",
        user,
        "--token",
        token,
        "--out-dir",
        &out.to_string_lossy(),
    ])
}

fn assert_success(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(output));
    text(output)
}

fn assert_fails(output: &Output, part: &str) -> String {
    assert_eq!(output.status.code(), Some(7), "{}", text(output));
    let message = text(output);
    assert!(message.contains(part), "{part:?} is not in {message}");
    message
}

async fn put(at: SocketAddr, files: &Files) {
    let rpc = files
        .connect(at)
        .await
        .expect("the certificate is accepted");
    let request = pb::PutRequest::new("k", "v");
    rpc.call(request).await.expect("the put succeeds");
}

#[tokio::test]
async fn token_writes_all_client_files() {
    let dir = TestDir::new("enrol");
    let member = Member::with_ca(&dir, "a").started();
    let token = client_token(&member, "app", "app");
    let out = dir.path().join("out");
    let output = assert_success(&enroll(&token, &out));

    for part in [
        format!("--endpoints={}", member.url()),
        format!("--etcd-certfile={}", out.join("app.crt").display()),
        format!("--etcd-servers={}", member.url()),
    ] {
        assert!(output.contains(&part), "{part:?} is not in {output}");
    }

    let mut found: Vec<(String, u32)> = fs::read_dir(&out)
        .expect("the path exists")
        .map(|entry| entry.expect("readable"))
        .map(|entry| {
            let mode = entry.metadata().expect("readable").permissions().mode();
            let name = entry.file_name().to_string_lossy().into_owned();
            (name, mode & 0o777)
        })
        .collect();
    found.sort();

    let expected = [
        ("app.crt", 0o644),
        ("app.key", 0o600),
        ("ca.crt", 0o644),
        ("client.toml", 0o644),
        ("endpoints", 0o644),
    ];
    assert_eq!(found, expected.map(|(name, mode)| (name.to_owned(), mode)));

    put(member.address(), &Files::in_dir(&out, "app")).await;
    let received = member.etcdctl(&Files::in_dir(&out, "app"), &["get", "k"]);
    assert_eq!(assert_success(&received), "k\nv\n");

    let list = crate::support::single_spaced(&member.run_ok(&["cert", "list"]));
    let id = token.split('.').nth(1).expect("kv1.ID.…");
    let line = list
        .lines()
        .find(|line| line.contains(" client app "))
        .unwrap_or_else(|| panic!("not listed: {list}"));
    assert!(line.ends_with(&format!("token {id}")), "{line}");

    let other = dir.path().join("other");
    let used = assert_fails(&enroll(&token, &other), "used token");
    let mistyped = token.replacen(id, &id.chars().rev().collect::<String>(), 1);
    let typo = assert_fails(&enroll(&mistyped, &other), "typo");
    assert_ne!(used, typo);
    assert!(!other.join("app.key").exists());
}

#[test]
fn interrupted_enrollment_resumes_with_same_key() {
    let dir = TestDir::new("enrol-again");
    let member = Member::with_ca(&dir, "a").started();
    let token = client_token(&member, "app", "app");
    let out = dir.path().join("out");
    fs::create_dir(&out).expect("the test directory is writable");
    fs::write(out.join("app.key"), "existing key").expect("the test directory is writable");
    assert_fails(&enroll(&token, &out), "already exists");
    let kept = fs::read(out.join("app.key")).expect("the path exists");
    assert_eq!(kept, b"existing key");
    fs::remove_file(out.join("app.key")).expect("the test directory is writable");

    // This consumes the token, but the result cannot be saved.
    fs::create_dir(out.join("ca.crt")).expect("the test directory is writable");
    assert_fails(&enroll(&token, &out), "Is a directory");

    assert_fails(&enroll(&token, &dir.path().join("other")), "used token");
    fs::remove_dir(out.join("ca.crt")).expect("the test directory is writable");
    assert_success(&enroll(&token, &out));
    let key = fs::read_to_string(out.join("app.key")).expect("the path exists");
    assert!(key.contains("PRIVATE KEY"));

    let left = fs::read_dir(&out).expect("the path exists").count();
    assert_eq!(left, 5, "no temporary file is left");
}

#[test]
fn token_is_limited_to_its_role() {
    let dir = TestDir::new("enrol-roles");
    let member = Member::with_ca(&dir, "a").started();
    let token = client_token(&member, "app", "app");
    let b = Member::with_ca(&dir, "b");
    assert_fails(
        &b.join(&token),
        "not for a member: use it with `kvorum app add NAME --token TOKEN`",
    );

    let line = member.run_ok(&["token", "create"]);
    let out = dir.path().join("out");
    let member_token = token_of(&line);
    assert_fails(
        &enroll(member_token, &out),
        "is for a member, not for a client",
    );

    // The token's holder cannot choose the user.
    let as_user = |user| enroll_as("app", user, &token, &out);
    assert_fails(
        &as_user("root"),
        "is for the user \"app\", not for \"root\"",
    );

    // The failed attempts did not consume either token.
    assert_success(&as_user("app"));
    assert!(assert_success(&as_user("app")).contains("nothing changed"));
    member.run_ok(&["cert", "revoke", "--user", "app"]);
    assert_fails(&as_user("app"), "already exists");
    assert_success(&b.join(member_token));
}

#[test]
fn enrolls_through_endpoints_if_token_addresses_are_unreachable() {
    let dir = TestDir::new("enrol-tunnel");
    let member = Member::with_ca(&dir, "a").started();
    let mut token = JoinToken::parse(&client_token(&member, "app", "app")).expect("a token");
    token.addresses = vec!["127.0.0.1:1".to_owned()];

    assert_success(&kvorum(&[
        "app",
        "add",
        "app",
        &format!("--token={}", *token.to_text()),
        &format!("--endpoints={}", member.url()),
        &format!("--out-dir={}", dir.path().join("out").display()),
    ]));
}

#[test]
fn admin_token_grants_admin_access() {
    let dir = TestDir::new("enrol-admin");
    let member = Member::with_ca(&dir, "a").started();
    let token = client_token(&member, "admin", "boss");
    let out = dir.path().join("out");
    assert_success(&enroll_as("admin", "boss", &token, &out));

    let files = ["ca.crt", "boss.crt", "boss.key"].map(|name| out.join(name));
    let [ca, cert, key] = files.each_ref().map(|path| path.to_string_lossy());
    let access = ["--cacert", &ca, "--cert", &cert, "--key", &key];
    let with = |args: &[&str]| {
        let endpoints = ["--endpoints", &member.url()];
        assert_success(&kvorum(&[args, &endpoints[..], &access[..]].concat()))
    };
    let list = crate::support::single_spaced(&with(&["token", "list"]));
    assert!(list.contains(" admin boss used "), "{list}");

    let list = crate::support::single_spaced(&with(&["cert", "list"]));
    assert!(list.contains(" admin boss valid "), "{list}");

    // A client must not be able to escalate by creating an admin token.
    let app = client_token(&member, "app", "app");
    assert_success(&enroll(&app, &out));
    let [cert, key] = ["app.crt", "app.key"].map(|name| out.join(name));
    let [cert, key] = [&cert, &key].map(|path| path.to_string_lossy());
    let args = ["admin", "add", "app", "--remote"];
    let access = ["--cacert", &*ca, "--cert", &cert, "--key", &key];
    let endpoints = ["--endpoints", &member.url()];
    let output = kvorum(&[&args[..], &endpoints[..], &access[..]].concat());
    assert_fails(&output, "only administrators may do this");
}
