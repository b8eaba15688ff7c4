//! In-place takeover: clusters switch between etcd and kvorum on the same data directories, after crashes under load.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::{Server, TestDir, free_ports};
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until_async;
use tokio::task::JoinSet;

use super::{content, link_as_etcd, run};
use crate::snapshot::content::{range_all, write_mixed};
use crate::support::compare::{get, put};

const WRITERS: usize = 16;

struct Cluster {
    dir: TestDir,
    ports: [u16; 6],
}

impl Cluster {
    fn data_dir(&self, member: usize) -> String {
        self.dir
            .path()
            .join(format!("m{member}"))
            .display()
            .to_string()
    }

    fn spawn(&self, program: &Path, member: usize) -> Server {
        let url = |port: usize| format!("http://127.0.0.1:{}", self.ports[port]);
        let cluster = [0, 1, 2].map(|n| format!("m{n}={}", url(n + 3))).join(",");
        let mut command = Command::new(program);
        command
            .args([
                "--name",
                &format!("m{member}"),
                "--data-dir",
                &self.data_dir(member),
            ])
            .args([
                "--listen-client-urls",
                &url(member),
                "--advertise-client-urls",
                &url(member),
            ])
            .args([
                "--listen-peer-urls",
                &url(member + 3),
                "--initial-advertise-peer-urls",
                &url(member + 3),
            ])
            .args(["--initial-cluster", &cluster, "--snapshot-count=200"]);
        Server::spawn_on(command, "etcd", self.ports[member])
    }

    /// Starts the two members that were killed first. They must form a quorum with every acknowledged write, and the
    /// third must follow them even if its log has further entries.
    async fn start(&self, program: &Path, acknowledged: &[(String, i64)]) -> [Server; 3] {
        let [first, second] = [0, 1].map(|member| self.spawn(program, member));
        assert!(first.wait_ready_or_exit(), "{}", first.log());
        let rpc = Rpc::connect(&first.url())
            .await
            .expect("the server is ready");
        until_async(async || rpc.call(put("started", "")).await).await;

        let (_, pairs) = range_all(&rpc, 0).await;
        for (key, revision) in acknowledged {
            let found = pairs.iter().find(|kv| kv.key == key.as_bytes());
            assert_eq!(found.map(|kv| kv.mod_revision), Some(*revision), "{key}");
        }

        let members = [first, second, self.spawn(program, 2)];
        for member in &members {
            assert!(member.wait_ready_or_exit(), "{}", member.log());
            let rpc = Rpc::connect(&member.url())
                .await
                .expect("the server is ready");
            until_async(async || rpc.call(get("started")).await).await;
            assert_eq!(content(member).await, content(&members[0]).await);
        }

        members
    }
}

/// Kills the members one by one under load. Returns the acknowledged keys with their revisions.
async fn crash(mut members: [Server; 3], round: usize) -> Vec<(String, i64)> {
    let count = Arc::new(AtomicUsize::new(0));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let rpc = Rpc::connect(&members[2].url())
            .await
            .expect("the server is ready");
        let count = Arc::clone(&count);
        writers.spawn(async move {
            let mut acknowledged = Vec::new();
            for number in 0.. {
                let key = format!("{round}/{writer}/{number}");
                match rpc.call(put(&key, "value")).await {
                    Ok(response) => {
                        acknowledged.push((key, response.header.expect("a header").revision))
                    }
                    Err(_) if rpc.call(pb::StatusRequest {}).await.is_ok() => continue,
                    Err(_) => break,
                }
                count.fetch_add(1, Ordering::SeqCst);
            }

            acknowledged
        });
    }

    // Make the last member the leader, so that the others die with shorter logs and it dies with uncommitted entries.
    let last = Rpc::connect(&members[2].url())
        .await
        .expect("the server is ready");
    let target_id = last
        .call(pb::StatusRequest {})
        .await
        .expect("status")
        .header
        .expect("a header")
        .member_id;
    for member in &members[..2] {
        let rpc = Rpc::connect(&member.url())
            .await
            .expect("the server is ready");
        // Only the leader accepts it.
        let _ = rpc.call(pb::MoveLeaderRequest { target_id }).await;
    }

    for member in &mut members[..2] {
        let target_count = count.load(Ordering::SeqCst) + 300;
        until_async(async || {
            (count.load(Ordering::SeqCst) >= target_count)
                .then_some(())
                .ok_or("no progress")
        })
        .await;
        member.kill();
    }

    members[2].kill();

    writers.join_all().await.concat()
}

async fn ids(member: &Server) -> (u64, Vec<u64>) {
    let rpc = Rpc::connect(&member.url())
        .await
        .expect("the server is ready");
    let list = rpc
        .call(pb::MemberListRequest::default())
        .await
        .expect("member list");
    let ids = list.members.iter().map(|member| member.id);
    (list.header.expect("a header").cluster_id, ids.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn takeover_and_rollback_after_crash_lose_no_writes() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let cluster = Cluster {
        dir: TestDir::new("takeover"),
        ports: free_ports(),
    };
    let kvorum = link_as_etcd(&cluster.dir);
    let members = cluster.start(&etcd, &[]).await;
    write_mixed(
        &Rpc::connect(&members[0].url())
            .await
            .expect("the server is ready"),
    )
    .await;

    let original_ids = ids(&members[0]).await;
    let mut acknowledged = crash(members, 0).await;

    let members = cluster.start(&kvorum, &acknowledged).await;
    assert_eq!(ids(&members[0]).await, original_ids);
    acknowledged.extend(crash(members, 1).await);

    for member in 0..3 {
        run(&["convert-to-etcd", "--data-dir", &cluster.data_dir(member)]);
    }
    let members = cluster.start(&etcd, &acknowledged).await;
    assert_eq!(ids(&members[0]).await, original_ids);
}

/// As after a trial on one host, or an upgrade that proceeds host by host.
#[tokio::test(flavor = "multi_thread")]
async fn converted_member_rejoins_without_rolling_back_others() {
    let Some(etcd) = reference::etcd() else {
        return;
    };
    for runs_etcd in [true, false] {
        let cluster = Cluster {
            dir: TestDir::new("canary"),
            ports: free_ports(),
        };
        let kvorum = link_as_etcd(&cluster.dir);
        let original = if runs_etcd { &etcd } else { &kvorum };
        let [first, second, mut canary] = cluster.start(original, &[]).await;
        canary.terminate();

        if runs_etcd {
            let trial = cluster.spawn(&kvorum, 2);
            trial.wait_log(|line| line.contains("recovered the log"));
        }

        run(&["convert-to-etcd", "--data-dir", &cluster.data_dir(2)]);
        let rpc = Rpc::connect(&first.url())
            .await
            .expect("the server is ready");
        until_async(async || rpc.call(put("meanwhile", "")).await).await;

        let canary = cluster.spawn(original, 2);

        for member in [&canary, &first, &second] {
            assert!(member.wait_ready_or_exit(), "{}", member.log());
            let rpc = Rpc::connect(&member.url())
                .await
                .expect("the server is ready");
            let found = until_async(async || rpc.call(get("meanwhile")).await).await;
            assert_eq!(found.count, 1, "runs etcd: {runs_etcd}");
        }
    }
}
