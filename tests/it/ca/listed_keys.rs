//! A client's key works only while the cluster lists it. Every backup and every member's disk can sign a certificate.

use kvorum_tests::cli::{succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

use super::accept_command;
use super::going_back::restore;

/// Restores a copy of the cluster as a drill does, and returns what it issues to `shop` and to the administrator `intern`.
fn issue_on_a_copy(original: &Member) -> [Files; 2] {
    let dir = original.dir();
    let file = dir.path().join("saved.db").display().to_string();
    original.run_ok(&["snapshot", "save", &file]);

    let copy = Member::with_ca(dir, "copy");
    let pki = format!("--pki-dir={}", original.pki("").display());
    let report = restore(&copy, &["--from=saved.db", &pki]);
    assert!(report.contains("can pose as a member"), "{report}");

    let copy = copy.started();
    let out = dir.path().join("drill");
    [
        copy.issue(&out, "shop", &[]),
        copy.issue(&out, "intern", &["--admin"]),
    ]
}

fn status_naming(member: &Member, clients: &[&str]) -> String {
    until(|| {
        let status = text(&member.run_cli(&["status"]));
        if clients.iter().all(|client| status.contains(client)) {
            Ok(status)
        } else {
            Err(status)
        }
    })
}

#[test]
fn certificate_of_a_drill_opens_the_original_only_once_it_is_accepted() {
    let dir = TestDir::new("listed-drill");
    let member = Member::with_ca(&dir, "a").started();
    member.issue(&dir.path().join("shop"), "shop", &["--prefix=/shop/"]);
    let [shop, intern] = issue_on_a_copy(&member);

    let is_accepted = |files: &Files| files.is_accepted(member.address(), "/version");
    assert!(!is_accepted(&shop) && !is_accepted(&intern));

    let status = status_naming(&member, &["shop at 127.", "administrator intern at 127."]);
    let unknown = succeeded(&member.run_cli(&["access", "accept", "key:00"]));
    assert!(unknown.is_err_and(|error| error.contains("nothing was accepted")));

    member.run_ok(&accept_command(&status, "shop at "));
    assert!(is_accepted(&shop) && !is_accepted(&intern));

    // The deletion of a name also ends the keys without a record.
    assert!(member.run_ok(&["access"]).contains("no record"));
    member.run_ok(&["user", "delete", "intern"]);
    assert!(!member.run_ok(&["access"]).contains("intern"));
    assert!(!is_accepted(&intern));
}

#[test]
#[ignore = "slow tier: long"]
fn unrecorded_clients_are_named_before_level_5_and_work_there_once_accepted() {
    let dir = TestDir::new("listed-upgrade");
    let mut member = Member::with_ca(&dir, "a")
        .flag("--max-feature-level=4")
        .started();
    member.issue(&dir.path().join("shop"), "shop", &["--prefix=/shop/"]);
    let [shop, intern] = issue_on_a_copy(&member);

    let accepted = |member: &Member| {
        [&shop, &intern].map(|files| files.is_accepted(member.address(), "/version"))
    };
    assert_eq!(accepted(&member), [true, true]);
    status_naming(&member, &["shop at ", "intern at "]);

    // The list outlasts a restart, although the clients have not connected since.
    member.stop();
    member.unset_flag("--max-feature-level");
    member.start();
    let status = status_naming(&member, &["shop at ", "does not rise"]);
    member.run_ok(&accept_command(&status, "shop at "));

    member.run_ok(&["upgrade", "finalize"]);
    assert_eq!(accepted(&member), [true, false]);
}

#[test]
#[ignore = "slow tier: long"]
fn new_key_works_at_once_on_a_member_that_is_behind() {
    let dir = TestDir::new("listed-behind");
    let mut cluster = Cluster::with_ca(&dir, 3, &[]);
    cluster.stop(2);
    until(|| succeeded(&cluster.members[0].run_cli(&["put", "k", "v"])));
    let shop = cluster.members[0].issue(&dir.path().join("shop"), "shop", &["--all-keys"]);

    // The member has the port open before it has caught up. Only a refused connection is repeated.
    cluster.spawn(2);
    let address = cluster.members[2].address();
    let connection = until(|| shop.connect_http1(address));
    let host = format!("Host: {address}");
    let response = kvorum_tests::http::request(connection, "GET /version", &[&host], "");
    assert_eq!(response.expect("is served").status, 200);
}

#[test]
fn revocation_that_would_end_the_quorum_is_rejected() {
    let dir = TestDir::new("listed-only-member");
    let member = Member::with_ca(&dir, "a").started();
    let serial = until(|| {
        let listed = member.run_ok(&["cert", "list"]);
        let row = listed.lines().find(|row| row.contains(" member "));
        let serial = row.and_then(|row| row.split(' ').next());
        serial.map(str::to_owned).ok_or(listed.clone())
    });

    let error = succeeded(&member.run_cli(&["cert", "revoke", &serial])).expect_err("rejected");
    assert!(error.contains("has no quorum"), "{error}");
    assert!(!member.run_ok(&["cert", "list"]).contains("revoked"));
}
