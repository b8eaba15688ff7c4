//! Access that was ended, on members that are behind and through the commands. The histories of keys are in
//! `access_model.rs` of the member's crate.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, write_private};
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;
use serde_json::json;

/// Returns the status of a request to the admin API on the client port.
fn admin_status(member: &Member, files: &Files, request: &str, body: &str) -> std::io::Result<u16> {
    let headers = ["content-type: application/json"];
    Ok(files
        .request(member.address(), request, &headers, body)?
        .status)
}

#[test]
fn member_without_state_admits_no_administrator() {
    let dir = TestDir::new("no-state");
    let mut first = Member::with_ca(&dir, "a").started();
    let ada = first.issue(&dir.path().join("ada"), "ada", &["--admin"]);
    first.run_ok(&["cert", "revoke", "--user", "ada"]);

    let mut joined = Member::with_ca(&dir, "b");
    joined.join_through(&first, "learner");
    first.stop();
    joined.spawn();

    let status = until(|| admin_status(&joined, &ada, "GET /admin/v1/status", ""));
    assert_eq!(status, 503);
    assert_eq!(joined.admin("GET /admin/v1/status", None).status, 200);
}

#[test]
#[ignore = "slow tier: long"]
fn member_that_missed_a_revocation_makes_no_change_for_its_holder() {
    let dir = TestDir::new("missed-revocation");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    let ada = cluster.members[2].issue(&dir.path().join("ada"), "ada", &["--admin"]);
    cluster.stop(2);
    until(|| succeeded(&cluster.members[0].run_cli(&["cert", "revoke", "--user", "ada"])));
    cluster.kill(0);
    cluster.kill(1);

    // Without a quorum, the member can be diagnosed with the certificates that it knows.
    cluster.spawn(2);
    let [first, _, behind] = &mut cluster.members[..] else {
        unreachable!("three members");
    };
    let status = until(|| admin_status(behind, &ada, "GET /admin/v1/status", ""));
    assert_eq!(status, 200);

    // It does nothing else for their holders. With a quorum, these requests would fail for another reason.
    std::thread::scope(|scope| {
        for (request, body) in [
            (
                "POST /admin/v1/notifications/channels/test",
                r#"{"name": "none"}"#,
            ),
            ("POST /admin/v1/backups/view", "{}"),
            ("GET /admin/v1/backups/download?name=none", ""),
        ] {
            let (behind, ada) = (&*behind, &ada);
            scope.spawn(move || {
                let status = until(|| admin_status(behind, ada, request, body));
                assert_eq!(status, 503, "{request}");
            });
        }
    });

    // Several requests wait when the quorum returns.
    let is_done = AtomicBool::new(false);
    let create_tokens = || {
        while !is_done.load(Ordering::SeqCst) {
            let body = r#"{"role": "admin", "name": "planted"}"#;
            match admin_status(behind, &ada, "POST /admin/v1/ca/tokens", body) {
                Ok(status) => assert!([401, 403, 503].contains(&status), "{status}"),
                Err(_) => return,
            }
        }
    };
    std::thread::scope(|scope| {
        (0..8).for_each(|_| drop(scope.spawn(create_tokens)));
        first.start();
        behind.wait_ready();
        is_done.store(true, Ordering::SeqCst);
    });

    let tokens = until(|| succeeded(&first.run_cli(&["token", "list"])));
    assert!(!tokens.contains("planted"), "{tokens}");
}

#[test]
fn only_an_administrator_without_a_ttl_renews_and_that_is_audited() {
    let dir = TestDir::new("admin-ttl");
    let member = Member::with_ca(&dir, "a").started();
    let renew = |user: &str| {
        let args = [
            "admin",
            "renew",
            user,
            "--new-key",
            "--endpoints",
            &member.url(),
        ];
        let mut command = member.host.kvorum(&args);
        succeeded(&output(command.arg("--out-dir").arg(dir.path().join(user))))
    };

    // The second run finds its files.
    for _ in 0..2 {
        member.issue(
            &dir.path().join("visitor"),
            "visitor",
            &["--admin", "--ttl=8h"],
        );
    }
    let error = renew("visitor").expect_err("the access has an end");
    assert!(error.contains("without the right to renew"), "{error}");

    let ada = member.issue(&dir.path().join("ada"), "ada", &["--admin"]);
    fs::set_permissions(&ada.key, Permissions::from_mode(0o640)).expect("exists");
    renew("ada").expect("renews");
    member.wait_log(|line| {
        line.contains("for administrator ada, renewed by its holder with a new key")
    });

    let mode = fs::metadata(&ada.key).expect("exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o640, "the key has lost its readers");
}

#[test]
fn deleted_administrator_loses_all_access_and_a_refused_deletion_ends_none() {
    let dir = TestDir::new("deleted-admin");
    let config = dir.path().join("kvorum.toml");
    write_private(&config, b"[applications.shop]\nprefix = \"/shop/\"\n");
    let member = Member::with_ca(&dir, "a")
        .flag(format!("--config={}", config.display()))
        .started();
    until(|| succeeded(&member.run_cli(&["user", "get", "shop"])));

    let [ada, bob, eve] =
        ["ada", "bob", "eve"].map(|user| member.issue(&dir.path().join(user), user, &["--admin"]));
    member.run_ok(&["user", "add", "root", "--no-password"]);
    member.issue(&dir.path().join("shop"), "shop", &[]);
    let delete = |name: &str| {
        let body = json!({"delete_user": {"name": name}}).to_string();
        admin_status(&member, &ada, "POST /admin/v1/users/change", &body)
    };
    let has_access = |files: &Files| files.is_accepted(member.address(), "/admin/v1/users");

    for (name, status) in [("root", 409), ("shop", 409), ("unknown", 404)] {
        assert_eq!(delete(name).ok(), Some(status), "{name}");
    }
    assert!(
        [&member.admin_files(), &eve, &bob]
            .into_iter()
            .all(has_access)
    );
    assert!(
        !member
            .run_ok(&["cert", "list"])
            .to_lowercase()
            .contains("revoked")
    );

    assert!(delete("bob").is_ok_and(|status| status < 300));
    assert!(!has_access(&bob) && has_access(&ada));

    // The response may be lost with the connection.
    drop(delete("ada"));
    until(|| {
        succeeded(&member.run_cli(&["user", "get", "ada"]))
            .err()
            .ok_or("ada exists")
    });
    assert!(!has_access(&ada));
}
