//! No way back revives access: restores, recoveries, reverted disks and reinstated files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_proto::etcdserverpb::AuthenticateRequest;
use kvorum_tests::access::{Denial, is_served_async};
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{Host, output, run_cli, succeeded};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

use super::theft::lock_out;

/// Returns `true` if the holder of a certificate reads a key, and `false` if the member rejects the certificate.
async fn reads(member: &Member, files: &Files, key: &str) -> bool {
    files
        .can_read(member.address(), key, Denial::Certificate)
        .await
}

fn run(member: &Member, args: &[&str]) -> String {
    until(|| succeeded(&member.run_cli(args)))
}

pub(super) fn restore(member: &Member, flags: &[&str]) -> String {
    let mut command = member.cli_with_settings(&["restore", "--replace-files"]);
    let command = command.args(flags).current_dir(member.dir().path());
    succeeded(&output(command)).expect("restores")
}

/// Returns a copy of a stopped member's data directory.
fn copy_disk(member: &Member) -> PathBuf {
    let copy = member.dir().path().join("copy");
    let mut command = Command::new("cp");
    succeeded(&output(command.arg("-a").args([&member.data_dir, &copy]))).expect("copies");
    copy
}

fn serials_of(member: &Member, user: &str) -> Vec<String> {
    let listed = run(member, &["cert", "list"]);
    let rows = listed
        .lines()
        .map(|line| Vec::from_iter(line.split_whitespace()));
    rows.filter(|fields| fields.contains(&user))
        .map(|fields| fields[0].to_owned())
        .collect()
}

/// Returns `true` if the password is that of the user.
pub(super) async fn signs_in(member: &Member, user: &str, password: &str) -> bool {
    let request = AuthenticateRequest {
        name: user.to_owned(),
        password: password.to_owned(),
    };
    let rpc = member.admin_files().connect(member.address()).await;
    let rpc = rpc.expect("is accepted");
    is_served_async(Denial::Password, async || rpc.call(request.clone()).await).await
}

pub(super) fn set_password(member: &Member, user: &str, password: &str) {
    let input = member.dir().path().join("password");
    fs::write(&input, format!("{password}\n")).expect("writes");
    let mut passwd = member.cli(&["user", "passwd", user, "--interactive=false"]);
    let passwd = passwd
        .stdin(fs::File::open(input).expect("exists"))
        .output();
    succeeded(&passwd.expect("starts")).expect("changes the password");
}

/// A member with backups, and the credentials of its clients.
struct BackedUpMember {
    member: Member,
    target: PathBuf,
    /// Loses the prefix `/payroll/`.
    till: Files,
    /// Is revoked.
    leaked: Files,
    /// Is deleted through etcd's API.
    gone: Files,
}

impl BackedUpMember {
    fn start(dir: &TestDir) -> Self {
        let target = dir.path().join("backups");
        fs::create_dir(&target).expect("creates");
        let flags = [
            format!("--backup-target={}", target.display()),
            BackupKeys::new(dir).member_flag(),
        ];
        let member = Member::with_ca(dir, "c").flags(flags).started();

        let out = dir.path().join("clients");
        let till = member.issue(&out, "till", &["--prefix=/till/", "--prefix=/payroll/"]);
        let [leaked, gone] =
            ["leaked", "gone"].map(|name| member.issue(&out, name, &["--all-keys"]));
        run(&member, &["user", "add", "root:leaked-password"]);
        run(&member, &["user", "grant-role", "root", "root"]);
        run(&member, &["auth", "enable"]);
        run(&member, &["put", "k", "before"]);
        run(&member, &["backup", "now"]);

        Self {
            member,
            target,
            till,
            leaked,
            gone,
        }
    }

    /// Ends access in each way.
    fn end_access(&self) {
        let member = &self.member;
        run(
            member,
            &[
                "app",
                "update",
                "till",
                "--prefix=/till/",
                "--prefix=/later/",
            ],
        );
        run(member, &["cert", "revoke", "--user", "leaked"]);
        run(member, &["user", "delete", "gone"]);
        set_password(member, "root", "the-new-password");
    }

    async fn assert_ended(&self) {
        let member = &self.member;
        assert!(reads(member, &self.till, "/till/").await);
        for (files, key, denial) in [
            (&self.till, "/payroll/", Denial::Permission),
            (&self.till, "/later/", Denial::Permission),
            (&self.leaked, "k", Denial::Certificate),
            (&self.gone, "k", Denial::Certificate),
        ] {
            let is_served = files.can_read(member.address(), key, denial).await;
            assert!(!is_served, "{:?}", files.cert);
        }
        for password in ["leaked-password", "the-new-password"] {
            assert!(!signs_in(member, "root", password).await, "{password}");
        }
    }

    /// Waits until a running member has withheld all that [`Self::end_access`] has ended.
    fn wait_for_withholding(&self) {
        let member = &self.member;
        member.wait_log(|line| line.contains("withheld access") && line.contains("login-link"));
    }
}

fn assert_lists_ended_access(plan: &str) {
    for item in [
        r#"permission of user "till" to read and write the prefix "/payroll/" (ended later)"#,
        r#"the prefix "/later/" (only in the latest state)"#,
        r#"user "gone" (ended later)"#,
        r#"all credentials of user "leaked""#,
        "kvorum admin login-link",
    ] {
        assert!(plan.contains(item), "{item} is missing from {plan}");
    }
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn restore_to_an_earlier_point_withholds_ended_and_later_access() {
    const FLAGS: [&str; 3] = [
        "--from=backups",
        "--recovery-key=recovery.key",
        "--revision=2",
    ];

    let dir = TestDir::new("going-back-restore");
    let mut site = BackedUpMember::start(&dir);
    run(&site.member, &["put", "k", "after"]);
    site.end_access();
    let out = dir.path().join("clients");
    let out_flag = format!("--out-dir={}", out.display());
    run(&site.member, &["admin", "add", "thief", &out_flag]);
    let thief = Files {
        cert: out.join("thief.crt"),
        key: out.join("thief.key"),
        ..site.till.clone()
    };
    assert!(reads(&site.member, &thief, "k").await);
    site.member.stop();

    // Only the backups know what has ended.
    fs::remove_dir_all(&site.member.data_dir).expect("exists");
    let plan = restore(&site.member, &[&FLAGS[..], &["--dry-run"]].concat());
    assert_lists_ended_access(&plan);
    assert!(plan.contains(r#"administrator "thief""#), "{plan}");

    restore(&site.member, &FLAGS);
    site.member.start();
    site.assert_ended().await;
    assert!(!reads(&site.member, &thief, "k").await);
    site.member.stop();

    let report = restore(&site.member, &[&FLAGS[..], &["--reinstate-users"]].concat());
    let (_, reinstated) = report.split_once("Reinstated").expect("has the list");
    assert!(reinstated.contains(r#" of user "gone""#), "{report}");

    site.member.start();
    let member = &site.member;
    assert!(reads(member, &site.gone, "k").await && reads(member, &site.till, "/payroll/").await);
    assert!(!reads(member, &site.leaked, "k").await && !reads(member, &thief, "k").await);
    assert!(signs_in(member, "root", "leaked-password").await);
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn snapshot_restore_withholds_what_old_files_or_backups_have_ended() {
    const FLAGS: [&str; 2] = ["--from=saved.db", "--recovery-key=recovery.key"];

    let dir = TestDir::new("going-back-snapshot");
    let mut site = BackedUpMember::start(&dir);
    let file = dir.path().join("saved.db").display().to_string();
    run(&site.member, &["snapshot", "save", &file]);
    site.end_access();
    run(&site.member, &["backup", "now"]);

    // The changes are only in the Raft log, and the backup target is missing.
    site.member.kill();
    let away = dir.path().join("away");
    fs::rename(&site.target, &away).expect("moves");
    let report = restore(&site.member, &FLAGS);
    assert_lists_ended_access(&report);
    site.member.start();
    site.assert_ended().await;
    site.member.stop();

    // On a new host, the member learns it once the target responds, although its own backups are paused.
    fs::remove_dir_all(&site.member.data_dir).expect("exists");
    let report = restore(&site.member, &FLAGS);
    assert!(report.contains("The member applies them once"), "{report}");
    site.member.start();
    assert!(reads(&site.member, &site.leaked, "k").await);
    fs::rename(&away, &site.target).expect("moves");
    site.wait_for_withholding();
    site.assert_ended().await;
    site.member.stop();

    fs::remove_dir_all(&site.member.data_dir).expect("exists");
    assert_lists_ended_access(&restore(
        &site.member,
        &[&FLAGS[..], &["--dry-run"]].concat(),
    ));
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn recovery_applies_the_backups_when_they_respond() {
    let dir = TestDir::new("going-back-recovery");
    let mut site = BackedUpMember::start(&dir);
    run(&site.member, &["user", "add", "clerk:leaked-password"]);
    site.member.stop();
    let survivor = copy_disk(&site.member);
    site.member.start();
    site.end_access();
    set_password(&site.member, "clerk", "the-new-password");
    run(&site.member, &["backup", "now"]);
    site.member.stop();

    let away = dir.path().join("away");
    fs::rename(&site.target, &away).expect("moves");
    force_single(&survivor);
    site.member.data_dir = survivor;
    site.member.start();
    let out = dir.path().join("clients");
    let added = site.member.issue(&out, "added", &["--all-keys"]);
    site.member.restart();

    fs::rename(&away, &site.target).expect("moves");
    site.wait_for_withholding();
    site.assert_ended().await;
    assert!(reads(&site.member, &added, "k").await);

    // Whoever has the backup key may have chosen a password in the backups.
    for password in ["leaked-password", "the-new-password"] {
        assert!(!signs_in(&site.member, "clerk", password).await);
    }

    // What an administrator lifts stays lifted.
    run(&site.member, &["cert", "unrevoke", "--user", "leaked"]);
    let again = site.member.issue(&dir.path().join("again"), "leaked", &[]);
    site.member.kill();
    site.member.start();
    run(&site.member, &["backup", "now"]);
    assert!(reads(&site.member, &again, "k").await);
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn backups_of_a_copy_leave_a_healthy_cluster_unchanged() {
    let dir = TestDir::new("going-back-copy");
    let mut site = BackedUpMember::start(&dir);
    site.member.stop();
    let original = copy_disk(&site.member);

    force_single(&site.member.data_dir);
    site.member.start();
    site.end_access();
    run(&site.member, &["backup", "now"]);
    site.member.stop();

    site.member.data_dir = original;
    site.member.start();
    let member = &site.member;
    run(member, &["backup", "now"]);
    for files in [&site.till, &site.leaked, &site.gone] {
        assert!(reads(member, files, "/payroll/").await, "{:?}", files.cert);
    }
    assert!(signs_in(member, "root", "leaked-password").await);
}

fn revision(member: &Member) -> i64 {
    let printed = run(member, &["get", "k", "-w", "json"]);
    let response: serde_json::Value = serde_json::from_str(&printed).expect("JSON");
    response["header"]["revision"].as_i64().expect("a revision")
}

/// A watcher that has seen a higher revision would miss changes without an error.
#[test]
#[ignore = "slow tier: long"]
fn repeated_ways_back_never_lower_the_revision() {
    let dir = TestDir::new("going-back-revision");
    let BackedUpMember { mut member, .. } = BackedUpMember::start(&dir);
    let first = format!("--revision={}", revision(&member));
    let snapshot = dir.path().join("first.db").display().to_string();
    run(&member, &["snapshot", "save", &snapshot]);
    member.stop();
    let first_disk = copy_disk(&member);
    member.start();

    let mut go_back = |way: &dyn Fn(&Member)| {
        run(&member, &["put", "k", "later"]);
        run(&member, &["backup", "now"]);
        let seen = revision(&member);
        member.stop();
        way(&member);
        member.start();
        assert!(revision(&member) > seen, "{} {seen}", revision(&member));
    };
    let from_backups = |member: &Member| {
        // Only the backups know the earlier restore.
        fs::remove_dir_all(&member.data_dir).expect("deletes");
        let source = ["--from=backups", "--recovery-key=recovery.key"];
        restore(member, &[source, [&first, "--original-is-gone"]].concat());
    };
    go_back(&from_backups);
    go_back(&from_backups);

    // Only the replaced files know it.
    let pki = format!("--pki-dir={}", first_disk.join("pki").display());
    go_back(&|member| {
        drop(restore(
            member,
            &["--from=first.db", &pki, "--original-is-gone"],
        ))
    });
    go_back(&|member| {
        let replaced = first_disk.join("replaced");
        fs::create_dir(&replaced).expect("creates");
        fs::rename(&member.data_dir, replaced.join("kept-1")).expect("moves");
        fs::rename(&first_disk, &member.data_dir).expect("moves");
        force_single(&member.data_dir);
    });
}

#[test]
#[ignore = "slow tier: long"]
fn bump_starts_at_the_end_of_the_last_changes() {
    let dir = TestDir::new("going-back-small-bump");
    let BackedUpMember { mut member, .. } = BackedUpMember::start(&dir);
    let first = format!("--revision={}", revision(&member));
    for value in ["1", "2", "3", "4"] {
        run(&member, &["put", "k", value]);
    }
    let seen = revision(&member);
    member.stop();

    let source = ["--from=backups", "--recovery-key=recovery.key"];
    restore(&member, &[source, [&first, "--bump-revision=1"]].concat());
    member.start();
    assert_eq!(revision(&member), seen + 1);
}

#[test]
#[ignore = "slow tier: long"]
fn recovery_reports_the_changes_that_no_host_has() {
    let dir = TestDir::new("going-back-unsaved");
    let BackedUpMember {
        mut member, target, ..
    } = BackedUpMember::start(&dir);
    let saved = revision(&member);
    let away = target.with_extension("away");
    fs::rename(&target, &away).expect("moves");
    for value in ["1", "2", "3"] {
        run(&member, &["put", "k", value]);
    }
    let last = revision(&member);
    run(&member, &["ctl", "compaction", &last.to_string()]);
    member.wait_log(|line| line.contains("finished scheduled compaction"));
    member.stop();

    fs::remove_dir_all(member.data_dir.join("backup")).expect("has a spool");
    force_single(&member.data_dir);

    fs::rename(&away, &target).expect("moves");
    member.start();
    run(&member, &["backup", "now"]);
    let listed = run(&member, &["backup", "list", "--json"]);
    let listed: serde_json::Value = serde_json::from_str(&listed).expect("JSON");
    assert_eq!(listed["lost"][0]["from_revision"], saved + 1, "{listed}");
    assert_eq!(listed["lost"][0]["to_revision"], last, "{listed}");
}

/// 0.5.0 restores without raising the auth revision. So does this release, in a cluster without a CA and backups.
#[test]
#[ignore = "slow tier: long"]
fn files_from_before_a_restore_are_not_taken_for_later_ones() {
    let dir = TestDir::new("going-back-superseded");
    let mut member = Member::plain(&dir).started();
    let path = |name: &str| dir.path().join(name).display().to_string();
    run(&member, &["user", "add", "clerk:a-long-password"]);
    run(&member, &["snapshot", "save", &path("first.db")]);
    for role in ["a", "b", "c"] {
        run(&member, &["role", "add", role]);
    }
    member.stop();

    fs::rename(&member.data_dir, path("abandoned")).expect("moves");
    restore(&member, &["--from=first.db"]);
    member.start();
    run(&member, &["user", "add", "added:a-long-password"]);
    run(&member, &["snapshot", "save", &path("second.db")]);
    member.stop();

    let replaced = member.data_dir.join("replaced");
    fs::create_dir_all(&replaced).expect("creates");
    fs::rename(path("abandoned"), replaced.join("kept-1")).expect("moves");
    let plan = restore(&member, &["--from=second.db", "--dry-run"]);
    for report in [plan, force_single(&member.data_dir)] {
        assert!(!report.contains(r#"user "added""#), "{report}");
    }
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn restore_keeps_a_lift_only_if_the_chosen_state_has_it() {
    let dir = TestDir::new("going-back-lifted");
    let mut member = Member::with_ca(&dir, "a").started();
    let app = member.issue(&dir.path().join("clients"), "app", &["--all-keys"]);
    let serial = serials_of(&member, "app").remove(0);
    let save = |member: &Member, name: &str| {
        let file = dir.path().join(name).display().to_string();
        run(member, &["snapshot", "save", &file]);
    };

    run(&member, &["cert", "revoke", &serial]);
    save(&member, "revoked.db");
    member.stop();
    let stale = copy_disk(&member);
    member.start();
    run(&member, &["cert", "unrevoke", &serial]);
    save(&member, "lifted.db");
    member.stop();

    // The host also has the files of an earlier member, with the revocation.
    let pki = dir.path().join("pki");
    fs::rename(stale.join("pki"), &pki).expect("moves");
    fs::create_dir(member.data_dir.join("replaced")).expect("creates");
    fs::rename(stale, member.data_dir.join("replaced/kept-1")).expect("moves");

    for (source, is_accepted) in [("--from=lifted.db", true), ("--from=revoked.db", false)] {
        restore(&member, &[source, "--pki-dir=pki"]);
        member.start();
        assert_eq!(reads(&member, &app, "k").await, is_accepted, "{source}");
        member.stop();
    }
}

/// Recovers from the only voter of a cluster, which is possible once it is fenced.
fn force_single(data_dir: &Path) -> String {
    fs::write(data_dir.join("fenced"), "a test").expect("writes");
    let recovered = run_cli(data_dir, &["recover", "force-single", "--sole-survivor"]);
    succeeded(&recovered).expect("recovers")
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn reinstated_files_keep_access_ended() {
    let dir = TestDir::new("going-back-reinstated");
    let mut site = BackedUpMember::start(&dir);
    site.member.stop();
    let earlier = copy_disk(&site.member);
    site.member.set_flags([format!(
        "--backup-target={}",
        dir.path().join("missing").display()
    )]);
    site.member.start();
    site.end_access();
    site.member.stop();

    let replaced = site.member.data_dir.join("replaced");
    fs::create_dir(&replaced).expect("creates");
    fs::rename(earlier, replaced.join("kept-1")).expect("moves");
    let source = replaced.join("kept-1").display().to_string();
    let mut reinstate = Host::LOCAL.kvorum(&["recover", "reinstate", &source]);
    succeeded(&output(&mut reinstate)).expect("reinstates");

    // A recovery applies the displaced files before the member serves.
    let recovered = copy_disk(&site.member);
    let report = force_single(&recovered);
    assert!(report.contains(r#"withheld: user "gone""#), "{report}");

    site.member.start();
    site.wait_for_withholding();
    site.assert_ended().await;
    site.member.stop();

    site.member.data_dir = recovered;
    site.member.start();
    site.assert_ended().await;
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn no_way_back_undoes_a_lockout() {
    let dir = TestDir::new("going-back-lockout");
    let mut site = BackedUpMember::start(&dir);
    let out = dir.path().join("clients");
    let out_flag = format!("--out-dir={}", out.display());
    run(&site.member, &["admin", "add", "stolen", &out_flag]);
    let stolen = Files {
        cert: out.join("stolen.crt"),
        key: out.join("stolen.key"),
        ..site.till.clone()
    };
    site.member.stop();

    // The member `a` succeeds `c`, whose host turns out to be stolen.
    let flags = [
        format!("--backup-target={}", site.target.display()),
        format!(
            "--backup-key-file={}",
            dir.path().join("backup.key").display()
        ),
    ];
    let mut member = Member::with_ca(&dir, "a").flags(flags);
    let key = "--recovery-key=recovery.key";
    restore(&member, &["--from=backups", key, "--original-is-gone"]);
    member.start();
    let kept = member.issue(&out, "kept", &["--all-keys"]);
    run(&member, &["backup", "now"]);
    let file = dir.path().join("saved.db").display().to_string();
    run(&member, &["snapshot", "save", &file]);
    member.stop();
    let reverted = copy_disk(&member);

    member.start();
    assert!(reads(&member, &stolen, "k").await);
    lock_out(&member, &[]);
    let safe_roots = run(&member, &["ca", "export"]);
    run(&member, &["backup", "now"]);
    member.stop();

    // A snapshot gets the CA of the host's old files, or else that of the backups.
    let own_pki = format!("--pki-dir={}", member.pki("").display());
    for flag in [&own_pki, key] {
        restore(&member, &["--from=saved.db", flag]);
        member.start();
        assert_eq!(run(&member, &["ca", "export"]), safe_roots);
        assert!(reads(&member, &kept, "k").await && !reads(&member, &stolen, "k").await);
        member.stop();
        fs::remove_dir_all(&member.data_dir).expect("exists");
    }

    member.data_dir = reverted;
    member.start();
    stolen.wait_until_rejected(member.address()).await;
    let events = || run(&member, &["events"]);
    until(|| {
        events()
            .contains("lockout finished")
            .then_some(())
            .ok_or_else(events)
    });
    assert!(reads(&member, &kept, "k").await);
}
