//! The owner of a lease, through restarts and restores. The rules are tested in `core` and against the simulator's model.

use std::fs;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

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
        let granted = succeeded(&member.etcdctl(&self.shop, &["lease", "grant", "600"]));
        let granted = granted.expect("every application may");
        granted.split(' ').nth(1).expect("an ID").to_owned()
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
    let other = member.issue(&dir.path().join("other"), "other", &["--prefix=/other/"]);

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

    let run =
        |files, line: String| succeeded(&member.etcdctl(files, &Vec::from_iter(line.split(' '))));
    run(&other, format!("put /other/x 1 --lease={lease}")).expect("as in etcd");
    for line in [
        "put /shop/lock me --lease",
        "lease keep-alive --once",
        "lease revoke",
    ] {
        run(&applications.shop, format!("{line} {lease}")).expect(line);
    }

    member.run_ok(&["app", "remove", "shop"]);
    until(|| {
        let left = member.run_ok(&["ctl", "lease", "list"]);
        (!left.contains(&unused)).then_some(()).ok_or(left)
    });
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
