//! Certificates with a lifetime of seconds, under load: no client may notice the renewals.
//!
//! `KVORUM_TEST_RENEWAL_SECONDS` sets the duration, `KVORUM_TEST_RENEWAL_LIFE` the lifetime of each certificate in
//! seconds. The client's own certificate is renewed by `kvorum cert renew`, as a timer would do it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::TestDir;
use tokio::time::timeout;

use super::load::Load;
use super::test_cluster::TestCluster;
use super::tls_client::{Files, address};
use crate::number_from_env;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn certificates_are_renewed_under_load_and_no_request_fails() {
    // The shortest life that a member takes, and time for two renewals of it.
    let life_s = number_from_env("KVORUM_TEST_RENEWAL_LIFE", 30);
    let total_s = number_from_env("KVORUM_TEST_RENEWAL_SECONDS", 65);
    let dir = TestDir::new("renewal");
    let life = format!("{life_s}s");
    let flags = [
        "--node-cert-life",
        &life,
        "--client-cert-life",
        &life,
        "--console-cert-life",
        &life,
    ];
    let three = TestCluster::start(&dir, &flags).await;

    let out = dir.path().join("client");
    let files = Files::make(&three.members[0], &out, "app", &[]);
    let addresses: Vec<_> = three.members.iter().map(address).collect();
    let before = term(&files, &three).await;
    let load = Load::start(&addresses, &files, 2);
    let mut renewals = 0u64;
    let out_text = out.to_string_lossy().into_owned();

    // Two thirds of its life, as the members do it for themselves.
    let pause = Duration::from_secs(life_s * 2 / 3);
    let renewing = async {
        loop {
            tokio::time::sleep(pause).await;
            three.members[0].told(&["cert", "renew", "app", "--out-dir", &out_text]);
            renewals += 1;
        }
    };
    let _over: Result<(), _> = timeout(Duration::from_secs(total_s), renewing).await;
    let elections = term(&files, &three).await - before;
    let (tally, seen) = load.stop().await;
    let failed = tally.failed.lock().expect("not poisoned").clone();

    let shown: Vec<usize> = seen
        .iter()
        .map(super::tls_client::PresentedSerials::count)
        .collect();
    println!(
        "renewal: {total_s} s, lives of {life_s} s: {} requests, {} failed; certificates that the members showed on the \
         wire: {shown:?}; the client's was renewed {renewals} times; {elections} elections",
        tally.done.load(Ordering::Relaxed),
        failed.len()
    );
    assert!(failed.is_empty(), "{}\n{}", failed.join("\n"), three.logs());

    // A life and a third of it pass between the first sight of one and the last chance to see the next.
    let wanted = (total_s / life_s).max(2);
    for count in shown {
        assert!(
            count as u64 >= wanted,
            "{count} certificates, {wanted} are to be seen"
        );
    }
}

async fn term(files: &Files, three: &TestCluster) -> u64 {
    let rpc = files.connect(address(&three.members[0])).await;
    let rpc = rpc.expect("a good certificate");
    let status = rpc.call(pb::StatusRequest {}).await;
    status.expect("it serves").raft_term
}
