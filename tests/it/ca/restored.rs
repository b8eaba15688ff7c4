//! Cluster restored from a snapshot with its CA: existing client certificates stay valid.

use std::path::Path;

use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;

use super::tls_client::{Files, address};
use super::{Member, MemberFlags, run_cli, text};
use crate::support::compare::{get, put};

async fn is_served(member: &Member, files: &Files) -> bool {
    match files.connect(address(member)).await {
        Ok(rpc) => rpc.call(get("k")).await.is_ok(),
        Err(_) => false,
    }
}

fn restore(from: &Path, options: &MemberFlags, pki: Option<&Path>) -> String {
    let url = format!("https://127.0.0.1:{}", options.peer_port);
    let mut args = vec!["snapshot", "restore", from.to_str().expect("UTF-8")];
    args.extend([
        "--name",
        &options.name,
        "--initial-advertise-peer-urls",
        &url,
    ]);
    if let Some(pki) = pki {
        args.extend(["--pki-dir", pki.to_str().expect("UTF-8")]);
    }
    let output = run_cli(&options.data_dir, &args);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

#[tokio::test]
async fn client_certificates_survive_restore() {
    let dir = TestDir::new("restored-authority");
    let mut old = MemberFlags::new(&dir, "a").start();
    let out = dir.path().join("clients");
    let app = Files::issue(&old, &out, "app", &[]);
    let revoked = Files::issue(&old, &out, "gone", &[]);
    old.run_ok(&["cert", "revoke", "--user", "gone"]);

    let rpc = app.connect(address(&old)).await.expect("accepted");
    rpc.call(put("k", "before")).await.expect("served");
    let file = dir.path().join("saved.db");
    let admin = Files::admin(&old);
    let paths = [&admin.roots, &admin.cert, &admin.key].map(|p| p.to_string_lossy().into_owned());
    let saved = std::process::Command::new(kvorum_tests::process::kvorum_bin())
        .args(["snapshot", "save"])
        .arg(&file)
        .args(["--endpoints", &old.client_url, "--cacert", &paths[0]])
        .args(["--cert", &paths[1], "--key", &paths[2]])
        .output()
        .expect("starts");
    assert!(saved.status.success(), "{}", text(&saved));
    assert!(old.server.terminate().success());

    let options = MemberFlags::new(&dir, "again");
    let output = restore(&file, &options, Some(&old.data_dir.join("pki")));
    assert!(!output.contains("note:"), "{output}");

    let member = options.start();
    let rpc = app
        .connect(address(&member))
        .await
        .expect("the CA is unchanged");
    let found = rpc.call(get("k")).await.expect("served");
    assert_eq!(found.kvs[0].value, "before");
    assert!(
        !is_served(&member, &revoked).await,
        "the revocation is preserved"
    );

    // The CLI works once the member has issued its admin certificate.
    member
        .server
        .wait_log(|line| line.contains("renewed member certificates"));
    until(|| {
        let created = run_cli(&member.data_dir, &["token", "create"]);
        created.status.success().then_some(()).ok_or(created)
    });

    // Without the old PKI files the member creates a new CA, and the restore warns about it.
    let options = MemberFlags::new(&dir, "unknown");
    let output = restore(&file, &options, None);
    assert!(output.contains("--pki-dir"), "{output}");

    let member = options.start();
    assert!(
        !is_served(&member, &app).await,
        "the certificate is from the old CA"
    );
    let own = Files::admin(&member).connect(address(&member)).await;
    let found = own.expect("accepted").call(get("k")).await.expect("served");
    assert_eq!(found.kvs[0].value, "before");
}

#[tokio::test]
async fn restore_keeps_later_revocations() {
    let dir = TestDir::new("restored-revocations");
    let target = dir.path().join("backups").display().to_string();
    std::fs::create_dir(&target).expect("the target is created");
    let mut flags = MemberFlags::new(&dir, "a");
    flags
        .extra_flags
        .extend(["--backup-target".to_owned(), target.clone()]);

    let mut old = flags.start();
    old.server
        .wait_log(|line| line.contains("saved and verified backup snapshot"));

    // All of this is after the only snapshot. A member saves the last changes when it stops.
    let out = dir.path().join("clients");
    let [app, thief] = ["app", "thief"].map(|user| Files::issue(&old, &out, user, &[]));
    old.run_ok(&["ctl", "user", "add", "thief", "--no-password"]);

    let rpc = app.connect(address(&old)).await.expect("accepted");
    let revision = rpc
        .call(put("k", "before"))
        .await
        .expect("put")
        .header
        .expect("header")
        .revision;
    assert!(old.server.terminate().success());

    let mut old = flags.start();
    let rpc = app.connect(address(&old)).await.expect("accepted");
    rpc.call(put("k", "after")).await.expect("put");
    old.server.wait_log(|line| line.contains("saving backups"));
    old.run_ok(&["cert", "revoke", "--user", "thief"]);
    old.run_ok(&["ctl", "user", "delete", "thief"]);
    assert!(old.server.terminate().success());

    let options = MemberFlags::new(&dir, "again");
    let pki = old.data_dir.join("pki").display().to_string();
    let revision = revision.to_string();
    let args = [
        "restore",
        "--name",
        &options.name,
        "--from",
        &target,
        "--pki-dir",
        &pki,
        "--to-revision",
        &revision,
    ];

    let restored = text(&run_cli(&options.data_dir, &args));
    assert!(
        restored.contains(r#"user "thief", who was deleted later"#),
        "{restored}"
    );

    let member = options.start();
    let rpc = app.connect(address(&member)).await.expect("the same CA");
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
