//! Cluster restored from a snapshot with its CA: existing client certificates stay valid.

use std::path::Path;

use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;

use super::tls_client::{Files, address};
use super::{Member, MemberFlags, text, tool};
use crate::support::compare::{get, put};

async fn is_served(member: &Member, files: &Files) -> bool {
    match files.connect(address(member)).await {
        Ok(rpc) => rpc.call(get("k")).await.is_ok(),
        Err(_) => false,
    }
}

fn restore(from: &Path, place: &MemberFlags, pki: Option<&Path>) -> String {
    let url = format!("https://127.0.0.1:{}", place.peer_port);
    let mut words = vec!["snapshot", "restore", from.to_str().expect("UTF-8")];
    words.extend(["--name", &place.name, "--initial-advertise-peer-urls", &url]);
    if let Some(pki) = pki {
        words.extend(["--pki-dir", pki.to_str().expect("UTF-8")]);
    }
    let output = tool(&place.data_dir, &words);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

#[tokio::test]
async fn clients_of_a_restored_cluster_keep_their_certificates() {
    let dir = TestDir::new("restored-authority");
    let mut old = MemberFlags::new(&dir, "a").start();
    let out = dir.path().join("clients");
    let app = Files::make(&old, &out, "app", &[]);
    let gone = Files::make(&old, &out, "gone", &[]);
    old.told(&["cert", "revoke", "--user", "gone"]);

    let rpc = app.connect(address(&old)).await.expect("accepted");
    rpc.call(put("k", "before")).await.expect("served");
    let file = dir.path().join("saved.db");
    let admin = Files::admin(&old);
    let shown = [&admin.roots, &admin.cert, &admin.key].map(|p| p.to_string_lossy().into_owned());
    let saved = std::process::Command::new(kvorum_tests::process::kvorum_bin())
        .args(["snapshot", "save"])
        .arg(&file)
        .args(["--endpoints", &old.client_url, "--cacert", &shown[0]])
        .args(["--cert", &shown[1], "--key", &shown[2]])
        .output()
        .expect("starts");
    assert!(saved.status.success(), "{}", text(&saved));
    assert!(old.server.terminate().success());

    let place = MemberFlags::new(&dir, "again");
    let said = restore(&file, &place, Some(&old.data_dir.join("pki")));
    assert!(!said.contains("note:"), "{said}");

    let member = place.start();
    let rpc = app
        .connect(address(&member))
        .await
        .expect("the same authority");
    let found = rpc.call(get("k")).await.expect("served");
    assert_eq!(found.kvs[0].value, "before");
    assert!(
        !is_served(&member, &gone).await,
        "what was revoked stays so"
    );

    // The tools of this machine have a certificate as soon as the member has made it.
    member
        .server
        .wait_log(|line| line.contains("renewed certificates of this member"));
    until(|| {
        let created = tool(&member.data_dir, &["token", "create"]);
        created.status.success().then_some(()).ok_or(created)
    });

    // Without the files of the old one it is another authority, and says so.
    let place = MemberFlags::new(&dir, "stranger");
    let said = restore(&file, &place, None);
    assert!(said.contains("--pki-dir"), "{said}");

    let member = place.start();
    assert!(!is_served(&member, &app).await, "another authority's");
    let own = Files::admin(&member).connect(address(&member)).await;
    let found = own.expect("accepted").call(get("k")).await.expect("served");
    assert_eq!(found.kvs[0].value, "before");
}

#[tokio::test]
async fn a_restore_keeps_later_revocations_and_reports_the_access_that_it_brings_back() {
    let dir = TestDir::new("restored-revocations");
    let target = dir.path().join("backups").display().to_string();
    std::fs::create_dir(&target).expect("the target is created");
    let mut flags = MemberFlags::new(&dir, "a");
    flags
        .flags
        .extend(["--backup-to".to_owned(), target.clone()]);

    let mut old = flags.start();
    old.server
        .wait_log(|line| line.contains("a snapshot is saved"));

    // All of this is after the only snapshot. A member saves the last changes when it stops.
    let out = dir.path().join("clients");
    let [app, thief] = ["app", "thief"].map(|user| Files::make(&old, &out, user, &[]));
    old.told(&["ctl", "user", "add", "thief", "--no-password"]);

    let rpc = app.connect(address(&old)).await.expect("accepted");
    let moment = rpc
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
    old.told(&["cert", "revoke", "--user", "thief"]);
    old.told(&["ctl", "user", "delete", "thief"]);
    assert!(old.server.terminate().success());

    let place = MemberFlags::new(&dir, "again");
    let pki = old.data_dir.join("pki").display().to_string();
    let moment = moment.to_string();
    let words = [
        "restore",
        "--name",
        &place.name,
        "--from",
        &target,
        "--pki-dir",
        &pki,
        "--to-revision",
        &moment,
    ];

    let restored = text(&tool(&place.data_dir, &words));
    assert!(
        restored.contains(r#"user "thief", who was deleted later"#),
        "{restored}"
    );

    let member = place.start();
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
        let listed = text(&tool(&member.data_dir, &["cert", "list"]));
        (listed.contains("app") && listed.contains("thief"))
            .then_some(())
            .ok_or(listed)
    });
}
