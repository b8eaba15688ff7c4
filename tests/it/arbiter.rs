//! Two servers and an arbiter.

use std::fs;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::admission;
use kvorum_tests::cli::{run_cli, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::proxy::{LinkFaults, MemberIndex};
use kvorum_tests::until::{until, until_async};

use crate::cluster::latency::LatencyStats;
use crate::support::compare::{get, put};

const ARBITER: MemberIndex = 2;

/// Returns the line of a member in `kvorum member list`.
fn line_of(through: &Member, name: &str) -> String {
    let list = text(&through.run_cli(&["member", "list"]));
    let line = list
        .lines()
        .find(|line| line.contains(&format!(" {name} ")));
    crate::support::single_spaced(line.unwrap_or_default())
}

/// Waits until a member's line in `kvorum member list` has this ending, and returns the line.
fn wait_listed(through: &Member, name: &str, ending: &str) -> String {
    until(|| match line_of(through, name) {
        line if line.ends_with(ending) => Ok(line),
        line => Err(line),
    })
}

/// Waits until the output of `kvorum status` contains `expected`.
fn wait_status(member: &Member, expected: &str) {
    until(|| {
        let status = text(&member.run_cli(&["status"]));
        status.contains(expected).then_some(()).ok_or(status)
    });
}

fn join_as(role: &str, first: &Member, name: &str) -> Member {
    let member = Member::with_ca(first.dir(), name);
    member.join_through(first, role);
    member.started()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn joins_by_token_and_is_recovered_as_data_member() {
    let dir = TestDir::new("arbiter");
    let mut a = Member::with_ca(&dir, "a").started();
    a.wait_for_ca();
    let mut b = join_as("member", &a, "b");
    wait_status(&a, "Add an arbiter");

    let mut c = join_as("arbiter", &a, "c");
    wait_listed(&a, "c", " - false arbiter");
    wait_status(&c, "one failure is tolerated");
    wait_status(&c, " arbiter ");

    // It serves no clients, and its own commands use the two servers.
    assert!(TcpStream::connect(c.address()).is_err());
    for member in [&a, &b, &c] {
        until(|| {
            let file = fs::read_to_string(member.pki("endpoints")).unwrap_or_default();
            let mut urls: Vec<&str> = file.lines().collect();
            urls.retain(|url| *url != a.url() && *url != b.url());
            (urls.is_empty() && file.lines().count() == 2)
                .then_some(())
                .ok_or(file.clone())
        });
    }
    wait_listed(&c, "c", "arbiter");

    // The leader needs the arbiter for this write.
    b.stop();
    let admin = a.rpc().await;
    until_async(async || admin.call(put("k", "kept")).await).await;
    a.kill();
    c.kill();

    let recovered = run_cli(&c.data_dir, &["recover", "force-single", "--sole-survivor"]);
    assert!(recovered.status.success(), "{}", text(&recovered));
    c.start();
    wait_listed(&c, "c", &format!("{} false voter", c.url()));
    let found = until_async(async || {
        let admin = c
            .admin_files()
            .connect(c.address())
            .await
            .map_err(|error| error.to_string())?;
        admin
            .call(get("k"))
            .await
            .map_err(|error| error.to_string())
    });
    assert_eq!(found.await.kvs[0].value, "kept");
}

#[test]
#[ignore = "slow tier"]
fn corrupt_arbiter_replaces_itself_as_arbiter() {
    let dir = TestDir::new("arbiter-rebuild");
    let a = Member::with_ca(&dir, "a").started();
    a.wait_for_ca();
    let _b = join_as("member", &a, "b");
    wait_listed(&a, "b", "voter");

    let mut c = join_as("arbiter", &a, "c");
    let before = wait_listed(&a, "c", " - false arbiter");

    c.stop();
    fs::write(c.data_dir.join("rebuild"), "5eed5eed5eed5eed 0 0\na test\n").expect("written");
    c.start();
    assert_ne!(wait_listed(&a, "c", " - false arbiter"), before);
    assert!(TcpStream::connect(c.address()).is_err());
}

/// Starts two servers and an arbiter. Returns the cluster, the leader, the other server and the arbiter's ID.
async fn start(name: &str) -> (Cluster, MemberIndex, MemberIndex, u64) {
    let mut cluster = Cluster::start_with_default_election_timeout(name, 2);
    let (index, id) = cluster.add_arbiter(0).await;
    assert_eq!(index, ARBITER);
    cluster.members[ARBITER].use_default_election_timeout();
    cluster.spawn(ARBITER);

    // Added without a token, it learns its role from the member list and restarts.
    let has_restarted = async || {
        let log = cluster.members[ARBITER].log();
        let (_, later) = log.split_once("member role changed")?;
        later
            .contains("ready to serve client requests")
            .then_some(())
    };
    cluster
        .until("the arbiter has restarted", has_restarted)
        .await;
    let is_voter = async || {
        let list = cluster
            .call(0, pb::MemberListRequest { linearizable: true })
            .await
            .ok()?;
        list.members
            .iter()
            .all(|member| !member.is_learner)
            .then_some(())
    };
    cluster.until("the arbiter votes", is_voter).await;
    assert_eq!(cluster.try_status(ARBITER).await, None);

    let leader = cluster.leader().await;
    (cluster, leader, 1 - leader, id)
}

/// Commits writes that `b` misses, and kills `a`. Returns the time until `b` accepts a write.
async fn lose_leader_while_lagging(
    cluster: &mut Cluster,
    a: MemberIndex,
    b: MemberIndex,
) -> Duration {
    cluster.net.cut(a, b);
    for n in 0..3 {
        cluster
            .call(a, put(&format!("k{n}"), "v"))
            .await
            .expect("committed with the arbiter");
    }
    assert!(cluster.status(b).await.revision < cluster.status(a).await.revision);

    cluster.kill(a);
    let killed = Instant::now();
    cluster.admin(b, put("after", "v")).await;
    let failover = killed.elapsed();

    assert_eq!(cluster.leader().await, b);
    for n in 0..3 {
        assert_eq!(cluster.admin(b, get(&format!("k{n}"))).await.count, 1);
    }
    failover
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn lagging_server_gets_all_writes_and_leads() {
    let (mut cluster, a, b, target_id) = start("arbiter-lag").await;
    let moved = cluster.call(a, pb::MoveLeaderRequest { target_id }).await;
    let error = moved.expect_err("no transfer to an arbiter");
    assert!(error.message().contains("to an arbiter"), "{error}");

    lose_leader_while_lagging(&mut cluster, a, b).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn distant_arbiter_delays_no_commit_and_fails_over_in_5_s() {
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    admission::wait_for_idle_host();
    let (mut cluster, a, b, _) = start("arbiter-far").await;
    let link = LinkFaults {
        delay: ROUND_TRIP / 2,
        ..LinkFaults::default()
    };
    for server in [a, b] {
        cluster.net.set(server, ARBITER, link);
        cluster.net.set(ARBITER, server, link);
    }

    let rpc = cluster.rpc(a).await;
    let mut latency = LatencyStats::default();
    for _ in 0..100 {
        let started = Instant::now();
        rpc.call(put("k", "v")).await.expect("committed");
        latency.add(started.elapsed());
    }
    assert!(latency.quantile(0.9) < ROUND_TRIP / 2, "{latency}");

    let failover = lose_leader_while_lagging(&mut cluster, a, b).await;
    println!("commits: {latency}; failover: {failover:?}");
    assert!(failover < Duration::from_secs(5), "{failover:?}");
}
