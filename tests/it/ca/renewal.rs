//! Certificates with a lifetime of seconds, under load: no client may notice the renewals.
//!
//! The client's own certificate is renewed by `kvorum app renew`, as a timer would do it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::scaled;
use kvorum_tests::admission;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::tls::{Files, PresentedCertificates};
use tokio::time::timeout;

use super::load::Load;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn renewal_under_load_fails_no_request() {
    admission::wait_for_idle_host();

    // The minimum lifetime that a member accepts, and enough time for two renewals.
    let lifetime_s = 30;
    let total_s = scaled(65);
    let dir = TestDir::new("renewal");
    let lifetime = format!("{lifetime_s}s");
    let flags = [
        "--member-cert-ttl",
        &lifetime,
        "--client-cert-ttl",
        &lifetime,
        "--console-cert-ttl",
        &lifetime,
    ];
    let cluster = Cluster::with_ca(&dir, 3, &flags);

    let out = dir.path().join("client");
    let command = cluster.members[0].run_ok(&["app", "add", "app", "--all-keys", "--remote"]);
    let mut words = command.split_whitespace();
    let token = words
        .find(|word| word.starts_with("kv1."))
        .expect("a token");
    let out_text = out.to_string_lossy().into_owned();
    cluster.members[0].run_ok(&[
        "app",
        "add",
        "app",
        "--token",
        token,
        "--out-dir",
        &out_text,
    ]);

    let files = Files::in_dir(&out, "app");
    let addresses: Vec<_> = cluster.members.iter().map(Member::address).collect();
    let before = term(&files, &cluster).await;
    let load = Load::start(&addresses, &files, 2);
    let mut renewals = 0u64;

    // Renew after two thirds of the lifetime, as members do.
    let pause = Duration::from_secs(lifetime_s * 2 / 3);
    let renewing = async {
        loop {
            tokio::time::sleep(pause).await;
            cluster.members[0].run_ok(&["app", "renew", "app", "--out-dir", &out_text]);
            renewals += 1;
        }
    };
    let _over: Result<(), _> = timeout(Duration::from_secs(total_s), renewing).await;
    let elections = term(&files, &cluster).await - before;
    let (tally, seen) = load.stop().await;
    let failed = tally.failed.lock().expect("not poisoned").clone();

    let presented: Vec<usize> = seen.iter().map(PresentedCertificates::count).collect();
    println!(
        "renewal: {total_s} s with a lifetime of {lifetime_s} s: {} requests, {} failed; certificates presented per member: \
         {presented:?}; {renewals} client renewals; {elections} elections",
        tally.done.load(Ordering::Relaxed),
        failed.len()
    );
    assert!(failed.is_empty(), "{}", failed.join("\n"));

    // Each member must have presented at least one certificate per lifetime.
    let expected = (total_s / lifetime_s).max(2);
    for count in presented {
        assert!(
            count as u64 >= expected,
            "saw {count} certificates, expected at least {expected}"
        );
    }
}

async fn term(files: &Files, cluster: &Cluster) -> u64 {
    let rpc = files
        .connect(cluster.members[0].address())
        .await
        .expect("the TLS handshake succeeds");
    let status = rpc.call(pb::StatusRequest {}).await;
    status.expect("the member serves").raft_term
}
