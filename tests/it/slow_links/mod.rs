//! Whatever etcd serves, kvorum serves: the same generated work runs against both, through links that are throttled,
//! delayed and paused.
//!
//! `work` generates it, `run` runs it with the libraries in `clients`, and `judge` finds the faults.

mod clients;
mod judge;
mod run;
mod work;

use kvorum_test_support::seeded_rng;
use kvorum_tests::admission::wait_for_idle_host;

use self::judge::Allowed;
use crate::client_libraries::go_client;
use crate::support::compare::{start_kvorum, start_reference};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn kvorum_serves_what_etcd_serves() {
    wait_for_idle_host();
    let Some(go) = go_client() else { return };
    let Some(etcd) = start_reference("slow-links-etcd", &[]) else {
        return;
    };
    let default = start_kvorum("slow-links-default", &[]);
    let small = start_kvorum("slow-links-small", &["--memory-limit=128MiB"]);

    let scripts = work::generate(&mut seeded_rng());
    for server in [&etcd, &default, &small] {
        run::fill(server, &scripts).await;
    }

    // The runs mostly wait for their links, so they share the host.
    let run = |name, server| run::run(name, server, &scripts, &go);
    let (etcd, default, small) = tokio::join!(
        run("etcd", &etcd),
        run("kvorum", &default),
        run("kvorum with 128 MiB", &small),
    );

    let mut faults = Vec::new();
    for (name, report, allowed) in [
        ("etcd", &etcd, Allowed::NOTHING),
        ("kvorum", &default, Allowed::NOTHING),
        ("kvorum with 128 MiB", &small, Allowed::with_little_memory()),
    ] {
        let waits = report.healthy.iter().map(|healthy| healthy.longest_wait);
        println!(
            "{name}: {} calls; healthy clients waited up to {:.1?}; errors: {:#?}",
            report.calls.len(),
            Vec::from_iter(waits),
            judge::errors(report),
        );
        let found = allowed.faults(report, &etcd).into_iter();
        faults.extend(found.map(|(fault, count)| format!("{name}, {count} times: {fault}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));

    let failed = etcd.calls.iter().filter(|call| call.outcome.is_err());
    assert!(
        failed.count() < etcd.calls.len() / 100,
        "etcd has failed too many calls for a comparison"
    );
}
