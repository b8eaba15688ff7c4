//! Cluster restored from a snapshot with its CA: existing client certificates stay valid.

use std::path::Path;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{run_cli, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;

use crate::support::compare::{get, put};

async fn is_served(member: &Member, files: &Files) -> bool {
    match files.connect(member.address()).await {
        Ok(rpc) => rpc.call(get("k")).await.is_ok(),
        Err(_) => false,
    }
}

fn restore(from: &Path, member: &Member, pki: Option<&Path>) -> String {
    let mut args = vec!["restore", "--from", from.to_str().expect("UTF-8")];
    if let Some(pki) = pki {
        args.extend(["--pki-dir", pki.to_str().expect("UTF-8")]);
    }
    let output = kvorum_tests::cli::output(&mut member.cli_with_settings(&args));
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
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
    let saved = std::process::Command::new(kvorum_tests::process::kvorum_bin())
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
        !is_served(&member, &revoked).await,
        "the revocation is preserved"
    );

    assert!(
        !is_served(&member, &admin).await,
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

    member.start();
    assert!(
        !is_served(&member, &app).await,
        "the certificate is from the old CA"
    );
    let own = member.admin_files().connect(member.address()).await;
    let found = own.expect("accepted").call(get("k")).await.expect("served");
    assert_eq!(found.kvs[0].value, "before");
}

#[tokio::test]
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
        "--to-revision",
        &revision,
    ];

    let restored = text(&run_cli(&member.data_dir, &args));
    assert!(
        restored.contains(r#"user "thief", who was deleted later"#),
        "{restored}"
    );

    member.start();
    let rpc = app.connect(member.address()).await.expect("the same CA");
    assert_eq!(
        rpc.call(get("k")).await.expect("range").kvs[0].value,
        "before"
    );
    assert!(
        !is_served(&member, &thief).await,
        "the revocation is applied"
    );

    until(|| {
        let listed = text(&run_cli(&member.data_dir, &["cert", "list"]));
        (listed.contains("app") && listed.contains("thief"))
            .then_some(())
            .ok_or(listed)
    });
}
