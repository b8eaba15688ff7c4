//! Cluster restored from a snapshot with its CA: existing client certificates stay valid.

use std::path::Path;
use std::process::Command;

use kvorum_tests::access::Denial;
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, run_cli, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

use super::theft::lock_out;
use crate::support::compare::{get, put};

fn restore(from: &Path, member: &Member, pki: Option<&Path>) -> String {
    let mut args = vec!["restore", "--from", from.to_str().expect("UTF-8")];
    if let Some(pki) = pki {
        args.extend(["--pki-dir", pki.to_str().expect("UTF-8")]);
    }
    let output = output(&mut member.cli_with_settings(&args));
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

/// Restores from `backups` with `recovery.key`, both in the test's directory.
fn restore_backups(member: &Member, flags: &[&str]) -> Result<String, String> {
    let mut command =
        member.cli_with_settings(&["restore", "--from=backups", "--recovery-key=recovery.key"]);
    succeeded(&output(
        command.args(flags).current_dir(member.dir().path()),
    ))
}

#[tokio::test]
async fn client_certificates_survive_restore() {
    let dir = TestDir::new("restored-authority");
    let mut old = Member::with_ca(&dir, "a").started();
    let out = dir.path().join("clients");
    let app = old.issue(&out, "app", &["--all-keys"]);
    let revoked = old.issue(&out, "gone", &["--all-keys"]);
    old.run_ok(&["cert", "revoke", "--user", "gone"]);

    let rpc = app.connect(old.address()).await.expect("accepted");
    rpc.call(put("k", "before")).await.expect("served");
    let file = dir.path().join("saved.db");
    let admin = old.admin_files();
    let paths = [&admin.roots, &admin.cert, &admin.key].map(|p| p.to_string_lossy().into_owned());
    let saved = Command::new(kvorum_tests::process::kvorum_bin())
        .args(["snapshot", "save"])
        .arg(&file)
        .args(["--endpoints", &old.url(), "--cacert", &paths[0]])
        .args(["--cert", &paths[1], "--key", &paths[2]])
        .output()
        .expect("starts");
    assert!(saved.status.success(), "{}", text(&saved));
    old.stop();

    let mut member = Member::with_ca(&dir, "again");
    let output = restore(&file, &member, Some(&old.data_dir.join("pki")));
    assert!(
        !output.contains("CA and the stored secrets were not"),
        "{output}"
    );

    member.start();
    let rpc = app
        .connect(member.address())
        .await
        .expect("the CA is unchanged");
    let found = rpc.call(get("k")).await.expect("served");
    assert_eq!(found.kvs[0].value, "before");
    assert!(
        !revoked
            .can_read(member.address(), "k", Denial::Certificate)
            .await,
        "the revocation is preserved"
    );

    assert!(
        !admin
            .can_read(member.address(), "k", Denial::Certificate)
            .await,
        "the old host is no member"
    );

    // The CLI works once the member has issued its admin certificate.
    member.wait_log(|line| line.contains("renewed member certificates"));
    until(|| {
        let created = run_cli(&member.data_dir, &["token", "create"]);
        created.status.success().then_some(()).ok_or(created)
    });

    // Without the old PKI files the member creates a new CA, and the restore warns about it.
    let mut member = Member::with_ca(&dir, "unknown");
    let output = restore(&file, &member, None);
    assert!(output.contains("--pki-dir"), "{output}");

    // With its old roots, the client would reject the member first.
    member.start();
    let app = Files {
        roots: member.pki("ca.pem"),
        ..app
    };
    assert!(
        !app.can_read(member.address(), "k", Denial::Certificate)
            .await,
        "the certificate is from the old CA"
    );
    let own = member.admin_files().connect(member.address()).await;
    let found = own.expect("accepted").call(get("k")).await.expect("served");
    assert_eq!(found.kvs[0].value, "before");
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn restore_keeps_later_revocations() {
    let dir = TestDir::new("restored-revocations");
    let target = dir.path().join("backups").display().to_string();
    std::fs::create_dir(&target).expect("the target is created");
    let keys = BackupKeys::new(&dir);
    let mut old = Member::with_ca(&dir, "a")
        .flags(["--backup-target", &target, &keys.member_flag()])
        .started();
    old.wait_log(|line| line.contains("saved and verified backup snapshot"));

    // All of this is after the only snapshot. A member saves the last changes when it stops.
    let out = dir.path().join("clients");
    let [app, thief] = ["app", "thief"].map(|user| old.issue(&out, user, &["--all-keys"]));

    let rpc = app.connect(old.address()).await.expect("accepted");
    let revision = rpc
        .call(put("k", "before"))
        .await
        .expect("put")
        .header
        .expect("header")
        .revision;
    old.stop();

    old.start();
    let rpc = app.connect(old.address()).await.expect("accepted");
    rpc.call(put("k", "after")).await.expect("put");
    old.stop();
    let image = dir.path().join("image");
    succeeded(&output(
        Command::new("cp").arg("-a").args([&old.data_dir, &image]),
    ))
    .expect("copies");

    old.start();
    old.wait_log(|line| line.contains("saving backups"));
    old.run_ok(&["cert", "revoke", "--user", "thief"]);
    old.run_ok(&["ctl", "user", "delete", "thief"]);
    old.stop();

    let mut member = Member::with_ca(&dir, "again");
    let revision = revision.to_string();
    let args = [
        "restore",
        "--name",
        member.name(),
        "--from",
        &target,
        &keys.recovery_flag(),
        "--revision",
        &revision,
    ];

    let restored = text(&run_cli(&member.data_dir, &args));
    assert!(
        restored.contains(r#"user "thief" (ended later)"#),
        "{restored}"
    );

    member.start();
    let rpc = app.connect(member.address()).await.expect("the same CA");
    assert_eq!(
        rpc.call(get("k")).await.expect("range").kvs[0].value,
        "before"
    );
    assert!(
        !thief
            .can_read(member.address(), "k", Denial::Certificate)
            .await,
        "the revocation is applied"
    );

    until(|| {
        let listed = text(&run_cli(&member.data_dir, &["cert", "list"]));
        (listed.contains("app") && listed.contains("thief"))
            .then_some(())
            .ok_or(listed)
    });

    // A reverted disk has all keys, but has missed the revocation. It applies that before it writes the newest backups.
    old.data_dir = image;
    old.start();
    until(|| succeeded(&old.run_cli(&["backup", "now"])));
    assert!(
        !thief
            .can_read(old.address(), "k", Denial::Certificate)
            .await
    );
    old.stop();

    let mut member = Member::with_ca(&dir, "reverted");
    restore_backups(&member, &[]).expect("restores");
    member.start();
    assert!(
        app.can_read(member.address(), "k", Denial::Certificate)
            .await
            && !thief
                .can_read(member.address(), "k", Denial::Certificate)
                .await
    );
}

#[test]
#[ignore = "slow tier: long"]
fn restore_does_not_undo_a_lockout_silently() {
    let dir = TestDir::new("restored-lockout");
    let target = dir.path().join("backups").display().to_string();
    std::fs::create_dir(&target).expect("the target is created");
    let flags = [
        "--backup-target",
        &target,
        &BackupKeys::new(&dir).member_flag(),
    ];
    let back_up_and_stop = |member: &mut Member| {
        member.run_ok(&["put", member.name(), "v"]);
        until(|| succeeded(&member.run_cli(&["backup", "now"])));
        member.stop();
    };

    let mut stolen = Member::with_ca(&dir, "c").flags(flags).started();
    stolen.wait_for_ca();
    back_up_and_stop(&mut stolen);

    let mut successor = Member::with_ca(&dir, "a").flags(flags);
    restore_backups(&successor, &["--original-is-gone"]).expect("restores");
    successor.start();
    lock_out(&successor, &[]);
    let safe_roots = successor.run_ok(&["ca", "export"]);
    back_up_and_stop(&mut successor);

    stolen.start();
    back_up_and_stop(&mut stolen);

    let member = Member::with_ca(&dir, "b");
    let error = restore_backups(&member, &[]).expect_err("the newest timeline is the thief's");
    let advised: Vec<_> = error
        .split("--timeline ")
        .skip(1)
        .map(|rest| &rest[..8])
        .collect();
    let plan =
        restore_backups(&member, &["--timeline", advised[1], "--dry-run"]).expect("is allowed");
    assert!(plan.contains("undoes the lockout"), "{plan}");

    restore_backups(&member, &["--timeline", advised[0]]).expect("restores");
    let member = member.started();
    assert_eq!(member.run_ok(&["ca", "export"]), safe_roots);

    // The lockout's tasks are still open.
    member.run_ok(&["member", "remove", "c", "--compromised", "--done"]);
}
