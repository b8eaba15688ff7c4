//! A restore withholds the credentials that only one state has, and one command brings back each of them.

use kvorum_tests::access::{Denial, is_served};
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::succeeded;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;
use kvorum_types::Timestamp;

use super::accept_command;
use super::going_back::{restore, set_password, signs_in};

fn save_snapshot(member: &Member) {
    let file = member.dir().path().join("saved.db");
    member.run_ok(&["snapshot", "save", &file.display().to_string()]);
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn later_credentials_work_only_once_they_are_accepted() {
    let dir = TestDir::new("withheld-credentials");
    let keys = BackupKeys::new(&dir);
    let mut member = Member::with_ca(&dir, "a")
        .flag(keys.member_flag())
        .started();
    let folder = |name: &str| dir.path().join(name);
    let first = member.issue(&folder("first"), "app", &["--all-keys"]);
    member.run_ok(&["user", "add", "dana:earlier-password"]);
    member.enable_auth();
    save_snapshot(&member);

    set_password(&member, "dana", "later-password");
    let [second, intruder] =
        ["second", "intruder"].map(|name| member.issue(&folder(name), "app", &[]));
    let added = member.issue(&folder("added"), "added", &["--prefix=k"]);
    let administrator = member.issue(&folder("ada"), "ada", &["--admin"]);
    let managed = member.issue(&folder("managed"), "app", &["--managed"]);
    let managed_key = std::fs::read(&managed.key).expect("exists");
    member.stop();

    let restored_at = Timestamp::now().unix_s();
    let report = restore(&member, &["--from=saved.db", &keys.recovery_flag()]);
    member.start();
    let reads = async |files: &Files| {
        files
            .can_read(member.address(), "k", Denial::Certificate)
            .await
    };
    assert!(reads(&first).await);
    for files in [&second, &intruder, &added, &administrator] {
        assert!(!reads(files).await, "{:?}", files.cert);
    }
    for password in ["earlier-password", "later-password"] {
        assert!(!signs_in(&member, "dana", password).await, "{password}");
    }

    member.run_ok(&accept_command(
        &report,
        r#"the latest password of user "dana""#,
    ));
    assert!(signs_in(&member, "dana", "later-password").await);
    for files in [&second, &added, &administrator] {
        let serial =
            kvorum_pki::Serial::from_certificate(&kvorum_tests::tls::certificates(&files.cert)[0]);
        member.run_ok(&accept_command(
            &report,
            &serial.expect("valid").to_string(),
        ));
        assert!(reads(files).await, "{:?}", files.cert);
    }
    assert!(!reads(&intruder).await);

    until(|| {
        let is_new = std::fs::read(&managed.key).is_ok_and(|key| key != managed_key);
        let is_accepted = is_new && managed.is_accepted(member.address(), "/version");
        is_accepted
            .then_some(())
            .ok_or("the member has not replaced the key")
    });

    // The key of the former member was revoked by the restore, and no user was deleted.
    let status = member.admin("GET /admin/v1/ca", None).body;
    let mut revocations = status["cluster_ca"]["revocations"]
        .as_array()
        .expect("a list")
        .iter();
    let own = revocations.find(|revocation| revocation["subject"] == "root");
    let own = own.expect("is listed");
    assert_eq!(own["permanent"], "member_removed");
    assert!(own["since_unix_s"].as_i64() >= Some(restored_at), "{own}");
}

#[test]
fn restore_without_a_cluster_ca_keeps_the_only_password_replaced() {
    let dir = TestDir::new("withheld-without-ca");
    let mut member = Member::plain(&dir).started();
    member.run_ok(&["user", "add", "root:leaked-password"]);
    member.run_ok(&["user", "grant-role", "root", "root"]);
    member.run_ok(&["auth", "enable"]);
    save_snapshot(&member);
    set_password(&member, "root", "the-new-password");
    member.stop();

    let report = restore(&member, &["--from=saved.db"]);
    member.start();
    let reads = |password: &str| {
        let (user, endpoints) = (
            format!("--user=root:{password}"),
            format!("--endpoints={}", member.url()),
        );
        is_served(Denial::Password, || {
            let mut get = member.host.kvorum(&["get", "k", &user, &endpoints]);
            succeeded(&kvorum_tests::cli::output(&mut get))
        })
    };
    assert!(!reads("leaked-password") && !reads("the-new-password"));

    member.run_ok(&accept_command(
        &report,
        r#"the latest password of administrator "root""#,
    ));
    assert!(!reads("leaked-password") && reads("the-new-password"));
}
