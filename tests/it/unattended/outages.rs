//! What a site says about its outages afterward.

use std::time::Duration;

use kvorum_tests::cli::{succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::{WAIT_TIMEOUT, until};
use rustix::process::Signal;

use super::notifications::receiver;
use super::site::NetworkedCluster;

/// Waits until the output of a command contains all of `parts`.
#[track_caller]
fn wait_for(member: &Member, args: &[&str], parts: &[&str]) {
    until(|| {
        let output = text(&member.run_cli(args));
        let is_complete = parts.iter().all(|part| output.contains(part));
        is_complete.then_some(()).ok_or(output)
    });
}

/// Waits until each member has seen the cluster work. Before that, it can testify to no outage.
///
/// A member looks at the cluster after each point of its history, and only one that began after it was ready is sure to count.
fn wait_for_witnesses(cluster: &Cluster) {
    for member in &cluster.members {
        let last_point_s = || {
            let path = "GET /admin/v1/metrics/history?span_s=60";
            let history = member.admin(path, None).body;
            let mut reports = history["members"].as_array()?.iter();
            let own = reports.find(|report| report["is_self"] == true)?;
            own["report"].as_array()?.last()?["unix_s"].as_u64()
        };

        let first_s = until(|| last_point_s().ok_or("no point"));
        until(|| {
            let last_s = last_point_s();
            (last_s > Some(first_s + 1)).then_some(()).ok_or(last_s)
        });
    }
}

#[test]
#[ignore = "slow tier: long"]
fn power_failure_is_listed_explained_and_notified() {
    const CAUSE: &str = "all members stopped at once, without a shutdown";
    let mut cluster = Cluster::start_with_default_election_timeout("power-failure", 3);
    let (url, bodies) = receiver();
    let add = ["notify", "add", "hook", "--webhook", &url];
    until(|| succeeded(&cluster.members[0].run_cli(&add)));
    wait_for(&cluster.members[0], &["status"], &["No outage in"]);
    wait_for_witnesses(&cluster);

    (0..3).for_each(|index| cluster.kill(index));
    (0..3).for_each(|index| cluster.spawn(index));

    let member = &cluster.members[0];
    wait_for(member, &["status"], &["Down for up to", CAUSE]);
    wait_for(member, &["events", "--type", "outage"], &[CAUSE]);
    wait_for(
        member,
        &["events", "--type", "leader"],
        &[CAUSE, "No leader for up to"],
    );

    let mut bodies = std::iter::from_fn(|| bodies.recv_timeout(WAIT_TIMEOUT).ok());
    let notice = bodies
        .find(|body| body["checks"][0]["name"] == "outage")
        .expect("a notification");
    assert!(notice.to_string().contains(CAUSE), "{notice}");
}

#[test]
fn status_keeps_the_time_in_which_writes_were_rejected() {
    let dir = TestDir::new("rejected-writes");
    let member = Member::plain(&dir)
        .flag("--quota-backend-bytes=53248")
        .started();
    wait_for(&member, &["status"], &["No outage in", "Space (unknown)"]);

    let _ = member.run_cli(&["put", "large", &"x".repeat(60_000)]);
    wait_for(&member, &["status"], &["so far: quota exceeded"]);

    until(|| succeeded(&member.run_cli(&["alarm", "disarm"])));
    wait_for(
        &member,
        &["status"],
        &["writes rejected once", "s: quota exceeded"],
    );
}

#[test]
#[ignore = "slow tier: long"]
fn lost_quorum_names_its_hosts() {
    const CAUSE: &str = "no quorum, because m0 and m1 were unavailable";
    let mut cluster = Cluster::start_with_default_election_timeout("lost-quorum", 3);
    wait_for_witnesses(&cluster);

    (0..2).for_each(|index| cluster.kill(index));
    wait_for(
        &cluster.members[2],
        &["status"],
        &["this member has had no quorum"],
    );
    (0..2).for_each(|index| cluster.spawn(index));

    // This member was not running, so it needs the record of the survivor.
    let member = &cluster.members[0];
    wait_for(member, &["status"], &[CAUSE]);
    wait_for(member, &["events", "--type", "leader"], &[CAUSE]);

    until(|| {
        let availability = member.admin("GET /admin/v1/availability", None).body;
        let host = &availability["hosts"][1];
        let was_down = host["name"] == "m1" && host["down"][0]["end_unix_ms"].is_u64();
        was_down.then_some(()).ok_or(availability.to_string())
    });

    // The cause outlasts its witness.
    until(|| {
        let mut members = cluster.members.iter();
        let is_recorded = members.any(|member| member.log().contains("recorded outage"));
        is_recorded
            .then_some(())
            .ok_or("no member has recorded the outage")
    });
    cluster.stop(2);
    wait_for(&cluster.members[0], &["status"], &["Down once", CAUSE]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn freeze_of_all_members_is_an_outage_although_the_leader_then_dies() {
    const FREEZE: Duration = Duration::from_secs(8);
    let mut cluster = Cluster::start_with_default_election_timeout("frozen-site", 3);
    let leader = cluster.wait_for_stable_leader().await;
    wait_for_witnesses(&cluster);

    cluster
        .members
        .iter()
        .for_each(|member| member.process().signal(Signal::STOP));
    tokio::time::sleep(FREEZE).await;
    cluster
        .members
        .iter()
        .for_each(|member| member.process().signal(Signal::CONT));
    cluster.kill(leader);

    let member = &cluster.members[(leader + 1) % 3];
    until(|| {
        let outages = member.admin("GET /admin/v1/availability", None).body["outages"].take();
        let duration = outages[0]["duration_ms"]
            .as_u64()
            .map(Duration::from_millis);
        let is_listed = outages[0]["is_ongoing"] == false && duration >= Some(FREEZE);
        is_listed.then_some(()).ok_or(outages)
    });
}

#[test]
fn restart_of_a_single_member_is_a_shutdown() {
    let dir = TestDir::new("single-restart");
    let mut member = Member::plain(&dir).started();
    wait_for(&member, &["status"], &["No outage in"]);

    member.restart();
    wait_for(&member, &["status"], &["all members were shut down"]);
}

#[test]
#[ignore = "slow tier"]
fn command_on_the_only_host_that_returns_names_the_lost_quorum() {
    let Some(mut site) = NetworkedCluster::with_members("survivor", 3) else {
        return;
    };
    site.power_off(&[1, 2, 3]);
    site.start(&[3]);
    site.eventually(3, &["get", "k", "--consistency=s"]);
    let exported = text(&site.member(3).run_cli(&["keys", "export"]));
    assert!(exported.contains("its last known state"), "{exported}");

    let error = until(|| {
        let error = text(
            &site
                .member(3)
                .run_cli(&["get", "k", "--command-timeout=1s"]),
        );
        error
            .contains("No quorum: ")
            .then(|| error.clone())
            .ok_or(error)
    });
    assert!(
        !error.contains("Start it") && !error.contains("does not respond"),
        "{error}"
    );
}
