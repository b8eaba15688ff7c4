//! Client authentication with the cluster CA: etcdctl with passwords and certificates, and kube-apiserver's flags.

use std::process::{Command, Output};

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{TIMEOUT_FLAGS, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;

use crate::client_libraries;
use crate::support::certificates::issue_without_user;

fn assert_success(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(output));
    text(output)
}

fn enable_auth(member: &Member) {
    for args in [
        &["user", "add", "root:secret of root"][..],
        &["user", "grant-role", "root", "root"],
        &["role", "add", "apps"],
        &[
            "role",
            "grant-permission",
            "apps",
            "readwrite",
            "/app/",
            "--prefix",
        ],
        &["user", "add", "app:secret of app"],
        &["user", "grant-role", "app", "apps"],
        &["auth", "enable"],
    ] {
        let output = member.etcdctl(&member.admin_files(), args);
        assert!(output.status.success(), "{args:?}: {}", text(&output));
    }
}

#[test]
fn etcdctl_authenticates_by_certificate_or_password() {
    let dir = TestDir::new("users");
    let member = Member::with_ca(&dir, "a").started();
    let app = issue_without_user(&member, dir.path(), "app");
    let unknown_user = issue_without_user(&member, dir.path(), "unknown");
    enable_auth(&member);
    assert_success(&member.etcdctl(&app, &["put", "/app/a", "1"]));

    let rejected = text(&member.etcdctl(&app, &["put", "/other", "1"]));
    assert!(rejected.contains("permission denied"), "{rejected}");

    // A valid certificate for a user that does not exist.
    assert_denied(Denial::Permission, || {
        succeeded(&member.etcdctl(&unknown_user, &["get", "/app/a"]))
    });

    // A password takes precedence over the certificate.
    let password = ["--user", "app:secret of app"];
    let received = member.etcdctl(&unknown_user, &[&password[..], &["get", "/app/a"]].concat());
    assert_eq!(assert_success(&received), "/app/a\n1\n");

    let wrong = member.etcdctl(&unknown_user, &["--user", "app:guess", "get", "/app/a"]);
    assert!(
        text(&wrong).contains("invalid user ID or password"),
        "{}",
        text(&wrong)
    );

    // The CLI still works with the admin certificate.
    member.run_ok(&["token", "list"]);
}

#[test]
fn password_suffices_without_client_cert_auth() {
    let dir = TestDir::new("passwords");
    let member = Member::with_ca(&dir, "a")
        .flags(["--client-cert-auth=false"])
        .started();
    enable_auth(&member);
    let run = |args: &[&str]| {
        let mut command = Command::new(reference::client());
        command
            .arg(format!("--endpoints={}", member.url()))
            .arg(format!("--cacert={}", member.pki("ca.pem").display()))
            .args(TIMEOUT_FLAGS)
            .args(args);
        command.output().expect("etcdctl starts")
    };
    assert_success(&run(&["--user", "root:secret of root", "put", "k", "v"]));

    let denied = run(&["get", "k"]);
    assert!(
        text(&denied).contains("user name is empty"),
        "{}",
        text(&denied)
    );
}

/// Loads --etcd-cafile, --etcd-certfile and --etcd-keyfile with the same code as kube-apiserver.
#[test]
#[ignore = "slow tier"]
fn go_client_accepts_apiserver_files() {
    let Some(program) = client_libraries::go_client() else {
        return;
    };

    let dir = TestDir::new("apiserver");
    let member = Member::with_ca(&dir, "a").started();
    let out = dir.path().to_string_lossy().into_owned();
    let output = member.run_ok(&["app", "add", "apiserver", "--all-keys", "--out-dir", &out]);

    // The command prints the flags for kube-apiserver.
    let flag = |name: &str| {
        let mut args = output.split_whitespace();
        let flag = args.find_map(|word| word.strip_prefix(&format!("--{name}=")));
        flag.unwrap_or_else(|| panic!("no --{name} in {output}"))
            .to_owned()
    };

    let mut command = Command::new(program);
    command
        .env("GO_CLIENT_CAFILE", flag("etcd-cafile"))
        .env("GO_CLIENT_CERTFILE", flag("etcd-certfile"))
        .env("GO_CLIENT_KEYFILE", flag("etcd-keyfile"))
        // These groups of checks need the root role, or expect a different member name.
        .args([&flag("etcd-servers"), "auth", "maintenance"]);
    client_libraries::passes("kube-apiserver's files", "kvorum", &mut command);
}
