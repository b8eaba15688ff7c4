//! The first day of an application: a wrong prefix, a second one, and a second role.

use kvorum_tests::access::{Denial, assert_denied, is_served};
use kvorum_tests::cli::{succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

use crate::support::single_spaced;

/// Runs a command of the built-in client as an application.
fn run_as(files: &Files, member: &Member, line: &str) -> Result<String, String> {
    let mut command = member.host.kvorum(&["ctl", "--endpoints", &member.url()]);
    for (flag, file) in [
        ("--cacert", &files.roots),
        ("--cert", &files.cert),
        ("--key", &files.key),
    ] {
        command.arg(flag).arg(file);
    }
    succeeded(&kvorum_tests::cli::output(command.args(line.split(' '))))
}

fn run(member: &Member, line: &str) -> String {
    single_spaced(&member.run_ok(&line.split(' ').collect::<Vec<_>>()))
}

#[test]
fn access_changes_without_new_certificates() {
    let dir = TestDir::new("app-access");
    let member = Member::with_ca(&dir, "a").started();
    let flags = ["--prefix=/b/", "--prefix=/a/", "--read-only"];
    let files = member.issue(&dir.path().join("shop"), "shop", &flags);
    member.issue(&dir.path().join("shop"), "shop", &flags);
    let allowed = |verb: &str| {
        let value = if verb == "put" { " v" } else { "" };
        ["/a/k", "/b/k", "/c/k"].map(|key| {
            is_served(Denial::Permission, || {
                run_as(&files, &member, &format!("{verb} {key}{value}"))
            })
        })
    };
    assert_eq!(allowed("get"), [true, true, false]);

    let updated = run(&member, "app update shop --prefix /b/ --prefix /c/");
    assert!(
        updated.contains("shop read /b/, /c/ certificate"),
        "{updated}"
    );
    assert_eq!(
        (allowed("get"), allowed("put")),
        ([false, true, true], [false; 3])
    );

    let invalid = member.run_cli(&["app", "update", "shop", "--prefix=/a/", "--prefix="]);
    assert!(
        text(&invalid).contains("invalid prefix"),
        "{}",
        text(&invalid)
    );
    run(&member, "app update shop --prefix /c/ --read-write");
    assert_eq!(allowed("put"), [false, false, true]);

    run(&member, "role add extra");
    run(&member, "role grant-permission extra read /a/k");
    run(&member, "user grant-role shop extra");
    let list = run(&member, "app list");
    assert!(
        list.contains("shop readwrite, read /c/, key /a/k (role extra)"),
        "{list}"
    );
}

#[test]
fn update_without_a_type_of_access_allows_no_new_writes() {
    let dir = TestDir::new("app-mixed-access");
    let member = Member::with_ca(&dir, "a").started();
    let files = member.issue(&dir.path().join("shop"), "shop", &["--prefix=/a/"]);
    run(&member, "role grant-permission app:shop read /b/ --prefix");

    run(
        &member,
        "app update shop --prefix /a/ --prefix /b/ --prefix /c/",
    );
    let allowed = |request: &str| {
        ["/a/k", "/b/k", "/c/k"].map(|key| {
            is_served(Denial::Permission, || {
                run_as(&files, &member, &request.replace("KEY", key))
            })
        })
    };
    assert_eq!(allowed("get KEY"), [true; 3]);
    assert_eq!(allowed("put KEY v"), [true, false, false]);
}

#[test]
#[ignore = "slow tier: long"]
fn denials_are_logged_and_listed() {
    let dir = TestDir::new("app-denials");
    let cluster = Cluster::with_ca(&dir, 2, &[]);
    let [first, second] = &cluster.members[..] else {
        unreachable!()
    };
    let files = first.issue(&dir.path().join("shop"), "shop", &["--prefix=/shop/"]);
    // Also waits until the second member has applied the new user.
    run(second, "get any");
    assert_eq!(run_as(&files, second, "get health").as_deref(), Ok(""));

    assert!(!run(first, "app list").contains("health"));

    for (member, line, reason) in [
        (first, "get shop.config", "to read key shop.config,"),
        (second, "get shop.config", "to read key shop.config"),
        (second, "get shop.config", "shop.config (3 times)"),
        (second, "put other v", "to write key other"),
        (second, "watch --prefix /watched/", "read prefix /watched/"),
        (second, "compaction 1", "no permission for Compact"),
    ] {
        assert_denied(Denial::Permission, || run_as(&files, member, line));
        let list = run(first, "app list");
        assert!(list.contains(reason), "{reason}: {list}");
    }

    // The exception for connection tests reveals no more than whether the key exists now.
    run(second, "put health secret");
    for line in [
        "get health",
        "get health --min-mod-rev 9",
        "get health --rev 1",
    ] {
        assert_denied(Denial::Permission, || run_as(&files, second, line));
    }
    run_as(&files, second, "endpoint health").expect("a denial proves health");
    let list = run(first, "app list");
    assert!(list.contains("no permission to read key health"), "{list}");

    run(second, "del health");
    for line in ["get health --rev 2", "get health --prefix", "del health"] {
        assert_denied(Denial::Permission, || run_as(&files, second, line));
    }
    run_as(&files, second, "get health").expect("the key is absent again");

    second.wait_log(|line| line.contains("permission denied") && line.contains("/watched/"));
    assert_eq!(
        second.log().matches("shop.config").count(),
        1,
        "repetitions are not logged"
    );
}

#[test]
fn removal_revokes_the_keys_of_a_revoked_user() {
    let dir = TestDir::new("app-removal");
    let member = Member::with_ca(&dir, "a").started();
    let files = member.issue(&dir.path().join("web"), "web", &["--all-keys"]);

    for line in [
        "cert revoke --user web",
        "app remove web",
        "cert unrevoke --user web",
    ] {
        run(&member, line);
    }
    let new = member.issue(&dir.path().join("new"), "web", &["--all-keys"]);
    until(|| run_as(&new, &member, "get k"));
    assert_denied(Denial::Certificate, || run_as(&files, &member, "get k"));
}
