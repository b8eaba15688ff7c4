//! Disk errors and stalls on one member. The cluster must keep serving.

use kvorum_test_support::{scaled, seeded_rng};
use kvorum_tests::cluster::{Cluster, server_kind};
use kvorum_tests::member::ServerKind;
use kvorum_tests::proxy::MemberIndex;

use super::history_check;
use super::latency::LatencyStats;
use super::load::{Load, LoadOptions};
use super::strace::{self, StraceGuard};

/// Last log message of a member whose disk has failed.
const DISK_FAILURE_LOG: &str = "disk failure; stopping";
const DISK_FAILED: i32 = 1;
const BAD_DATA_DIR: i32 = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn failed_sync_stops_only_that_member() {
    if strace::wrapper("").is_none() {
        return;
    }

    // Fail one sync while serving, one during startup, and a later one. A longer run continues from there.
    let counts = [1, 2].into_iter().chain(7..7 + scaled(1));

    let mut random = seeded_rng();
    let mut cluster = Cluster::start("failing-syncs", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(random.u64(..)));
    let mut exits = ExitCounts::default();
    for count in counts {
        let leader = cluster.wait_for_stable_leader().await;
        let victim = match random.u64(..2) {
            0 => leader,
            _ => (leader + 1) % 3,
        };
        let fault = format!("error=EIO:when={count}");

        // Odd counts are injected into a running member, even counts from startup.
        if count % 2 == 1 {
            let pid = cluster.members[victim].process().server_pid();
            let Some(attached) = StraceGuard::attach(pid, &fault) else {
                break;
            };
            exits.record(server_kind(), cluster.wait_exit(victim));
            drop(attached);
        } else {
            cluster.stop(victim);
            cluster.members[victim].wrapper =
                strace::wrapper(&fault).expect("the tool is installed");
            cluster.spawn(victim);
            exits.record(server_kind(), cluster.wait_exit(victim));
            cluster.members[victim].wrapper.clear();
        }

        load.progress(30).await;
        cluster.restart(victim);
        load.progress(10).await;
    }

    let history = load.stop().await;
    println!("members whose sync failed: {exits:?}");
    history_check::assert_consistent(&cluster, &history, "failing syncs").await;
}

/// Numbers of members that exited, by phase.
#[derive(Debug, Default)]
struct ExitCounts {
    while_serving: usize,
    during_start: usize,
}

impl ExitCounts {
    fn record(
        &mut self,
        server_kind: ServerKind,
        (status, log): (std::process::ExitStatus, String),
    ) {
        assert!(
            !status.success(),
            "kept running after a failed sync:\n{log}"
        );
        if server_kind == ServerKind::Etcd {
            self.while_serving += 1;
            return;
        }

        assert!(!log.contains("panicked"), "{log}");
        match status.code() {
            Some(DISK_FAILED) if log.contains(DISK_FAILURE_LOG) => self.while_serving += 1,
            Some(BAD_DATA_DIR) => self.during_start += 1,
            _ => panic!("ended with {status}:\n{log}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn stalled_leader_is_replaced_and_recovers() {
    let mut random = seeded_rng();
    let cluster = Cluster::start_with_default_election_timeout("frozen-disk", 3);
    let load = Load::start(cluster.urls(), LoadOptions::standard(random.u64(..)));
    let mut outages = LatencyStats::default();

    for _ in 0..scaled(2) {
        let leader = cluster.wait_for_stable_leader().await;
        load.progress(50).await;
        let pid = cluster.members[leader].process().server_pid();
        let stalled_at = load.clock().nanos();
        let Some(attached) = StraceGuard::attach(pid, "delay_enter=30s") else {
            return;
        };

        cluster.leader_other_than(leader).await;
        load.progress(100).await;
        outages.add(load.longest_gap(stalled_at, load.clock().nanos()));
        if server_kind() == ServerKind::Kvorum {
            check_readyz_reports_disk(&cluster, leader).await;
        }

        drop(attached);
        cluster.wait_for_stable_leader().await;
        if server_kind() == ServerKind::Kvorum {
            cluster
                .until("the member is ready after the stall", async || {
                    let page = cluster.members[leader].page("/readyz")?;
                    (page.status == 200).then_some(())
                })
                .await;
        }

        load.progress(20).await;
    }

    let history = load.stop().await;
    println!("longest write gap around a disk stall on the leader: {outages}");
    history_check::assert_consistent(&cluster, &history, "frozen disk").await;
}

async fn check_readyz_reports_disk(cluster: &Cluster, index: MemberIndex) {
    let page = cluster
        .until(
            "/readyz of the stalled member reports the disk",
            async || {
                let page = cluster.members[index].page("/readyz")?;
                (page.status != 200 && page.text.contains("disk")).then_some(page.text)
            },
        )
        .await;
    let line = page.lines().find(|line| line.contains("disk"));
    println!("/readyz during a disk stall: {}", line.unwrap_or_default());
}
