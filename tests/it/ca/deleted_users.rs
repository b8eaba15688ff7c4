//! The deletion of a user through etcd's API, and the keys of deleted users.

use std::fs::File;

use kvorum_pki::Serial;
use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::cli::{output, succeeded, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, write_private};
use kvorum_tests::tls::{Files, certificates};
use kvorum_tests::until::until;
use serde_json::Value;

fn revocations(member: &Member) -> Vec<Value> {
    let status = member.admin("GET /admin/v1/ca", None).body;
    let revocations = status["cluster_ca"]["revocations"].as_array();
    revocations.expect("it has a CA").clone()
}

#[test]
fn etcd_deletion_ends_all_access_under_the_name() {
    let dir = TestDir::new("etcd-deletion");
    let config = dir.path().join("kvorum.toml");
    write_private(&config, b"[applications.till]\nprefix = \"/till/\"\n");
    let member = Member::with_ca(&dir, "a")
        .flag(format!("--config={}", config.display()))
        .started();
    until(|| succeeded(&member.run_cli(&["user", "get", "till"])));

    let issue = |user: &str, flags: &[&str]| member.issue(&dir.path().join(user), user, flags);
    let [ops, ada, eve] = ["ops", "ada", "eve"].map(|user| issue(user, &["--admin"]));
    let shop = issue("shop", &["--prefix=/shop/"]);
    let declared = issue("till", &[]);
    member.run_ok(&["user", "add", "root", "--no-password"]);
    let token = member.run_ok(&["admin", "add", "guest", "--remote"]);

    let delete = |user| succeeded(&member.etcdctl(&ops, &["user", "delete", user]));
    assert_denied(Denial::Permission, || {
        succeeded(&member.etcdctl(&shop, &["user", "delete", "ada"]))
    });
    assert!(ada.is_accepted(member.address(), "/version"));

    for user in ["ada", "eve", "guest", "root"] {
        assert_eq!(delete(user), Ok(format!("User {user} deleted\n")));
    }
    let body = r#"{"name": "shop"}"#;
    let response = ops.request(member.address(), "POST /v3/auth/user/delete", &[], body);
    assert_eq!(response.expect("responds").status, 200);

    for (user, reason) in [
        ("eve", "etcdserver: user name not found"),
        ("unknown", "etcdserver: user name not found"),
        ("till", "is declared in"),
    ] {
        let error = delete(user).expect_err(user);
        assert!(error.contains(reason), "{error}");
    }

    member.run_ok(&["user", "add", "shop", "--no-password"]);
    member.run_ok(&["user", "grant-role", "shop", "app:shop"]);
    let namesake = member.issue(&dir.path().join("new"), "shop", &[]);
    let served =
        |all: [&Files; 3]| all.map(|files| files.is_accepted(member.address(), "/version"));
    assert_eq!(served([&ada, &eve, &shop]), [false; 3]);
    assert_eq!(
        served([&namesake, &declared, &member.admin_files()]),
        [true; 3]
    );

    let mut enroll = member
        .host
        .kvorum(&["admin", "add", "guest", "--token", token_of(&token)]);
    let enrolled = output(enroll.arg("--out-dir").arg(dir.path().join("guest")));
    assert!(
        text(&enrolled).contains("unknown token"),
        "{}",
        text(&enrolled)
    );

    member.enable_auth();
    let error = delete("root").expect_err("authentication needs root");
    assert!(
        error.contains("etcdserver: invalid auth management"),
        "{error}"
    );
}

#[test]
fn key_of_a_deleted_user_is_never_reinstated() {
    let dir = TestDir::new("reinstate");
    let member = Member::with_ca(&dir, "a").started();
    let issue = |folder: &str| {
        let files = member.issue(&dir.path().join(folder), "shop", &["--prefix=/shop/"]);
        let serial = Serial::from_certificate(&certificates(&files.cert)[0]);
        (files, serial.expect("is valid").to_string())
    };
    let unrevoke = |serial: &str| succeeded(&member.run_cli(&["cert", "unrevoke", serial]));

    // Revoked by the deletion alone, also before it, and also after it.
    let old = ["alone", "before", "after"].map(issue);
    member.run_ok(&["cert", "revoke", &old[1].1]);
    member.run_ok(&["app", "remove", "shop"]);
    member.run_ok(&["cert", "revoke", &old[2].1]);

    let (namesake, namesake_serial) = issue("namesake");
    member.run_ok(&["cert", "revoke", &namesake_serial]);

    let listed = revocations(&member);
    let find = |serial: &str| {
        let mut all = listed.iter();
        let found = all.find(|revocation| revocation["target"]["serial"] == serial);
        found.expect("is listed")
    };
    for ((files, serial), is_by_administrator) in old.iter().zip([false, true, true]) {
        let error = unrevoke(serial).expect_err("it would open the namesake's keys");
        assert!(error.contains("its user was deleted"), "{error}");
        assert!(!files.is_accepted(member.address(), "/version"));

        let revocation = find(serial);
        assert_eq!(revocation["subject"], "shop");
        assert_eq!(revocation["permanent"], "user_deleted");
        assert_eq!(revocation["revoked_by"].is_string(), is_by_administrator);
    }

    assert!(find(&namesake_serial)["permanent"].is_null());
    unrevoke(&namesake_serial).expect("its user exists");
    assert!(namesake.is_accepted(member.address(), "/version"));
}

#[test]
fn first_password_waits_for_feature_level_4() {
    let dir = TestDir::new("first-password");
    let member = Member::with_ca(&dir, "a")
        .flag("--max-feature-level=3")
        .started();
    member.run_ok(&["user", "add", "report", "--no-password"]);

    let input = dir.path().join("input");
    write_private(&input, b"correct-horse\n");
    let mut command = member.cli(&["user", "passwd", "report", "--interactive=false"]);
    command.stdin(File::open(&input).expect("it exists"));

    let error = succeeded(&command.output().expect("it starts")).expect_err("the level is too low");
    assert!(error.contains("kvorum upgrade finalize"), "{error}");
}
