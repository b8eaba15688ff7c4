//! The owner of a lease, through restarts, restores and changes of its permissions. The rules of feature level 4 are
//! also tested in `core` and against the simulator's model.

use std::fs;

use kvorum_tests::access::{Denial, assert_denied};
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

use super::going_back::restore;

fn run(member: &Member, files: &Files, line: &str) -> Result<String, String> {
    succeeded(&member.etcdctl(files, &Vec::from_iter(line.split(' '))))
}

fn grant(member: &Member, files: &Files) -> String {
    let granted = run(member, files, "lease grant 600").expect("every application may");
    granted.split(' ').nth(1).expect("an ID").to_owned()
}

struct Applications {
    shop: Files,
    reader: Files,
}

impl Applications {
    fn new(member: &Member) -> Self {
        let dir = member.dir().path().join("clients");
        Self {
            shop: member.issue(&dir, "shop", &["--prefix=/shop/"]),
            reader: member.issue(&dir, "reader", &["--prefix=/shop/", "--read-only"]),
        }
    }

    fn grant(&self, member: &Member) -> String {
        grant(member, &self.shop)
    }

    fn assert_protected(&self, member: &Member, lease: &str) {
        until(|| succeeded(&member.etcdctl(&self.reader, &["get", "/shop/a"])));

        let revoked = succeeded(&member.etcdctl(&self.reader, &["lease", "revoke", lease]));
        let error = revoked.expect_err("it is not the owner");
        assert!(error.contains("permission denied"), "{error}");
    }
}

#[test]
fn owner_keeps_its_lease_through_a_restart() {
    let dir = TestDir::new("lease-owner");
    let mut member = Member::with_ca(&dir, "a").started();
    let applications = Applications::new(&member);

    let lease = applications.grant(&member);
    applications.assert_protected(&member, &lease);
    let unused = applications.grant(&member);
    member.restart();
    applications.assert_protected(&member, &lease);

    let listed = member.run_ok(&["app", "list", "shop", "--json"]);
    assert!(
        listed.contains(r#""leases": 2"#),
        "they count toward its share: {listed}"
    );

    for line in [
        "put /shop/lock me --lease",
        "lease keep-alive --once",
        "lease revoke",
    ] {
        run(&member, &applications.shop, &format!("{line} {lease}")).expect(line);
    }

    member.run_ok(&["app", "remove", "shop"]);
    until(|| {
        let left = member.run_ok(&["ctl", "lease", "list"]);
        (!left.contains(&unused)).then_some(()).ok_or(left)
    });
}

#[test]
fn only_users_who_share_the_keys_use_a_lease() {
    let dir = TestDir::new("lease-sharers");
    let member = Member::with_ca(&dir, "a").started();
    let issue = |name: &str, flags: &[&str]| member.issue(&dir.path().join(name), name, flags);
    let owner = issue("owner", &["--prefix=/jobs/", "--prefix=/own/"]);
    let twin = issue("twin", &["--prefix=/jobs/", "--prefix=/own/"]);
    let peer = issue("peer", &["--prefix=/jobs/", "--prefix=/peer/"]);

    // Every application overlaps with one that has all keys.
    let kubernetes = issue("kubernetes", &["--all-keys"]);
    let revoke = format!("lease revoke {}", grant(&member, &kubernetes));
    assert_denied(Denial::Permission, || run(&member, &peer, &revoke));
    run(&member, &issue("second", &["--all-keys"]), &revoke).expect("it has the same keys");

    // Until it has a key, the lease may be meant for /own/.
    let lease = grant(&member, &owner);
    for line in ["put /peer/x 1 --lease", "lease revoke"] {
        assert_denied(Denial::Permission, || {
            run(&member, &peer, &format!("{line} {lease}"))
        });
    }

    run(&member, &twin, &format!("put /jobs/a 1 --lease {lease}"))
        .expect("it has all of the owner's keys");
    run(&member, &peer, &format!("put /peer/x 1 --lease {lease}"))
        .expect("it shares the lease's key");

    // Neither the other user's key nor the loss of an unused prefix stops the owner.
    member.run_ok(&["app", "update", "owner", "--prefix=/jobs/"]);
    for line in ["lease keep-alive --once", "lease revoke"] {
        run(&member, &owner, &format!("{line} {lease}")).expect(line);
    }
}

#[test]
fn owner_neither_holds_nor_deletes_a_key_that_it_has_lost() {
    let dir = TestDir::new("lease-withdrawn");
    let mut member = Member::with_ca(&dir, "a").started();
    let old = member.issue(
        &dir.path().join("old"),
        "old",
        &["--prefix=/jobs/", "--prefix=/old/"],
    );
    let new = member.issue(&dir.path().join("new"), "new", &["--prefix=/jobs/"]);
    let [lost, kept] = ["/jobs/leader", "/old/leader"].map(|key| {
        let lease = grant(&member, &old);
        run(&member, &old, &format!("put {key} me --lease {lease}")).expect(key);
        lease
    });

    member.run_ok(&["app", "update", "old", "--prefix=/old/"]);
    member.restart();
    for line in ["lease keep-alive --once", "lease revoke"] {
        assert_denied(Denial::Permission, || {
            run(&member, &old, &format!("{line} {lost}"))
        });
    }

    run(&member, &old, &format!("lease keep-alive --once {kept}")).expect("it keeps that prefix");
    run(&member, &new, &format!("lease revoke {lost}")).expect("the successor need not wait");
}

#[test]
#[ignore = "slow tier: long"]
fn owner_keeps_its_lease_through_restores() {
    let dir = TestDir::new("lease-owner-restored");
    let [target, file] =
        ["backups", "saved.db"].map(|name| dir.path().join(name).display().to_string());
    fs::create_dir(&target).expect("the directory is writable");
    let keys = BackupKeys::new(&dir);
    let mut old = Member::with_ca(&dir, "a")
        .flags(["--backup-target", &target, &keys.member_flag()])
        .started();
    old.wait_log(|line| line.contains("saved and verified backup snapshot"));

    // The lease is later than the backup's snapshot. A member saves the last changes when it stops.
    let applications = Applications::new(&old);
    let lease = applications.grant(&old);
    old.run_ok(&["put", "k", "v"]);
    old.run_ok(&["snapshot", "save", &file]);
    old.stop();

    let pki_flag = format!("--pki-dir={}", old.data_dir.join("pki").display());
    for (name, source, flag) in [("b", &target, keys.recovery_flag()), ("c", &file, pki_flag)] {
        let member = Member::with_ca(&dir, name);
        let mut restore = member.cli_with_settings(&["restore", "--from", source, &flag]);
        succeeded(&output(&mut restore)).expect(source);

        applications.assert_protected(&member.started(), &lease);
    }
}

#[test]
fn restore_does_not_return_a_lease_in_a_withdrawn_prefix() {
    let dir = TestDir::new("lease-withheld");
    let keys = BackupKeys::new(&dir);
    let mut member = Member::with_ca(&dir, "a")
        .flag(keys.member_flag())
        .started();
    let prefixes = ["--prefix=/jobs/", "--prefix=/old/"];
    let old = member.issue(&dir.path().join("old"), "old", &prefixes);
    let [lost, kept] = ["/jobs/leader", "/old/leader"].map(|key| {
        let lease = grant(&member, &old);
        run(&member, &old, &format!("put {key} me --lease {lease}")).expect(key);
        lease
    });
    member.run_ok(&["put", "/other", "x", "--lease", &kept]);

    let file = dir.path().join("saved.db").display().to_string();
    member.run_ok(&["snapshot", "save", &file]);
    member.run_ok(&["app", "update", "old", "--prefix=/old/"]);
    member.stop();
    restore(&member, &["--from=saved.db", &keys.recovery_flag()]);
    member.start();

    let renew = |lease: &str| run(&member, &old, &format!("lease keep-alive --once {lease}"));
    until(|| renew(&kept));
    assert_denied(Denial::Permission, || renew(&lost));
}
