//! Client authentication with the cluster CA: etcdctl with passwords and certificates, and kube-apiserver's flags.

use std::path::Path;
use std::process::{Command, Output};

use kvorum_tests::process::TestDir;
use kvorum_tests::reference;

use super::{Member, MemberFlags, text};
use crate::client_libraries;
use crate::etcdctl::TIMEOUT_FLAGS;

/// A user's client certificate, issued by `kvorum cert client`.
struct Files<'a> {
    dir: &'a Path,
    user: &'a str,
}

impl<'a> Files<'a> {
    fn issue(member: &Member, dir: &'a Path, user: &'a str) -> Self {
        let out = dir.to_string_lossy();
        member.run_ok(&["cert", "client", user, "--out-dir", &out]);
        Self { dir, user }
    }

    fn etcdctl(&self, member: &Member, args: &[&str]) -> Output {
        let cert = self.dir.join(format!("{}.crt", self.user));
        let key = self.dir.join(format!("{}.key", self.user));
        let output = member.etcdctl(&cert, &key, args);
        output.expect("the tool is installed")
    }
}

fn assert_success(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(output));
    text(output)
}

fn enable_auth(member: &Member) {
    let cert = member.pki("admin.crt");
    let key = member.pki("admin.key");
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
        let output = member
            .etcdctl(&cert, &key, args)
            .expect("the tool is installed");
        assert!(output.status.success(), "{args:?}: {}", text(&output));
    }
}

#[test]
fn etcdctl_authenticates_by_certificate_or_password() {
    if reference::etcdctl().is_none() {
        return;
    }

    let dir = TestDir::new("users");
    let member = MemberFlags::new(&dir, "a").start();
    let app = Files::issue(&member, dir.path(), "app");
    let unknown_user = Files::issue(&member, dir.path(), "unknown");
    enable_auth(&member);
    assert_success(&app.etcdctl(&member, &["put", "/app/a", "1"]));

    let rejected = text(&app.etcdctl(&member, &["put", "/other", "1"]));
    assert!(rejected.contains("permission denied"), "{rejected}");

    // A valid certificate for a user that does not exist.
    let denied = unknown_user.etcdctl(&member, &["get", "/app/a"]);
    assert!(!denied.status.success(), "{}", text(&denied));

    // A password takes precedence over the certificate.
    let password = ["--user", "app:secret of app"];
    let received = unknown_user.etcdctl(&member, &[&password[..], &["get", "/app/a"]].concat());
    assert_eq!(assert_success(&received), "/app/a\n1\n");

    let wrong = unknown_user.etcdctl(&member, &["--user", "app:guess", "get", "/app/a"]);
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
    let Some(etcdctl) = reference::etcdctl() else {
        return;
    };

    let dir = TestDir::new("passwords");
    let member = MemberFlags::new(&dir, "a").start_with(&["--client-cert-auth=false"]);
    enable_auth(&member);
    let run = |args: &[&str]| {
        let mut command = Command::new(&etcdctl);
        command
            .arg(format!("--endpoints={}", member.client_url))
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
    let member = MemberFlags::new(&dir, "a").start();
    let out = dir.path().to_string_lossy().into_owned();
    let output = member.run_ok(&["cert", "client", "apiserver", "--out-dir", &out]);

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
        // Skipped checks: `contest` starts processes without TLS files, and others expect a different member name.
        .args([&flag("etcd-servers"), "auth", "contest", "maintenance"]);
    client_libraries::passes("kube-apiserver's files", "kvorum", &mut command);
}
