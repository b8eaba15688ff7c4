//! Every range of the charts, and the table of clients, against the requests that a client has counted.

use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::requests::put;
use kvorum_tests::until::{WAIT_TIMEOUT, within};
use kvorum_types::Timestamp;
use serde_json::Value;

/// The ranges that the console offers, in seconds.
const SPANS_S: [u64; 6] = [600, 3600, 6 * 3600, 86_400, 7 * 86_400, 14 * 86_400];
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const TOLERANCE: f64 = 0.02;

/// Writes steadily through one member. Returns the time of each response.
async fn write(cluster: &Cluster, index: usize, key: &str, count: usize) -> Vec<Timestamp> {
    cluster
        .admin(
            index,
            pb::RangeRequest {
                key: "ready".into(),
                ..Default::default()
            },
        )
        .await;
    let rpc = cluster.rpc(index).await;
    let mut pace = tokio::time::interval(WRITE_INTERVAL);

    let mut times = Vec::new();
    for _ in 0..count {
        pace.tick().await;
        rpc.call(put(key, "1")).await.expect("the put succeeds");
        times.push(Timestamp::now());
    }
    times
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(0.0)
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn agrees(shown: f64, counted: usize, tolerance: f64) -> bool {
    (shown / counted as f64 - 1.0).abs() <= tolerance
}

/// Returns the number of puts in the charts of a range.
fn charted_puts(member: &Member, span_s: u64) -> f64 {
    let request = format!("GET /admin/v1/metrics/history?span_s={span_s}&series=requests");
    let history = member.admin(&request, None).body;

    let members = items(&history["members"]).iter();
    let points = members.flat_map(|member| items(&member["report"]));
    let count = |point: &Value| {
        let covered_s = number(&history["step_s"]) * (1.0 - number(&point["missing_share"]));
        number(&point["requests"]["put"]) * covered_s
    };
    points.map(count).sum()
}

#[track_caller]
fn wait_for_charts(member: &Member, spans_s: &[u64], counted: usize) {
    // The long ranges have a minute only once it has ended.
    let outcome = within(2 * WAIT_TIMEOUT, Duration::from_millis(500), || {
        let shown = Vec::from_iter(spans_s.iter().map(|span_s| charted_puts(member, *span_s)));
        let is_right = shown.iter().all(|puts| agrees(*puts, counted, TOLERANCE));
        is_right
            .then_some(())
            .ok_or(format!("{shown:?} instead of {counted}"))
    });
    outcome.expect("the charts agree with the client");
}

fn leaders(member: &Member) -> Vec<Value> {
    let changes = member.admin("GET /admin/v1/leader-changes", None).body;
    items(&changes)
        .iter()
        .map(|change| change["leader"].clone())
        .collect()
}

/// Adds a member, and removes `old` once the new one has a copy of the points of every earlier member.
async fn replace(cluster: &mut Cluster, old: usize) -> usize {
    let id = cluster.status(old).await.id;
    let (new, _) = cluster.add_member(old, false).await;
    cluster.spawn(new);

    let last_copy = cluster.members[new]
        .data_dir
        .join(format!("peer-history-{}", new - 1));
    cluster
        .until("the new member has all copies", async || {
            last_copy.exists().then_some(())
        })
        .await;

    cluster.stop(old);
    cluster.admin(new, pb::MemberRemoveRequest { id }).await;
    new
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn charts_agree_with_the_client_through_restarts_and_replacements() {
    let mut cluster = Cluster::start("rates-charts", 3);
    cluster.wait_for_stable_leader().await;
    let first_leaders = leaders(&cluster.members[0]);

    // A crash loses the points of the last seconds, which only the peers have then.
    let mut counted = write(&cluster, 0, "a", 150).await.len();
    counted += write(&cluster, 1, "a", 200).await.len();
    cluster.kill(0);
    cluster.spawn(0);
    counted += write(&cluster, 2, "a", 150).await.len();
    cluster.stop(1);
    cluster.restart(1);
    cluster.wait_for_stable_leader().await;
    wait_for_charts(&cluster.members[2], &SPANS_S[..1], counted);

    for old in 0..3 {
        let new = replace(&mut cluster, old).await;
        counted += write(&cluster, new, "a", 100).await.len();
        wait_for_charts(&cluster.members[new], &SPANS_S[..1], counted);
    }

    (3..6).for_each(|index| cluster.stop(index));
    (3..6).for_each(|index| cluster.spawn(index));
    cluster.wait_for_stable_leader().await;

    for member in &cluster.members[3..] {
        wait_for_charts(member, &SPANS_S, counted);
        assert!(leaders(member).ends_with(&first_leaders));
    }
}

/// Returns the requests per second of a prefix, and the whole report.
fn traffic(member: &Member, prefix: &str, query: &str) -> (f64, Value) {
    let report = member
        .admin(&format!("GET /admin/v1/traffic?{query}"), None)
        .body;
    let mut entries = items(&report["prefixes"]).iter();
    let entry = entries.find(|entry| entry["prefix"]["text"] == prefix);
    let per_s = entry.map_or(0.0, |entry| number(&entry["rates"]["requests_per_s"]));
    (per_s, report)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn clients_page_agrees_with_the_client_in_every_range_and_after_a_restart() {
    let mut cluster = Cluster::start("rates-clients", 3);
    let busy = write(&cluster, 0, "busy/a", 800).await;
    cluster.stop(1);
    cluster.restart(1);
    let rare = write(&cluster, 1, "rare/a", 80).await;
    let member = &cluster.members[2];

    // A zoomed range that lies within the load. Members count in slices of two seconds.
    let to = busy[0].whole_second() + Duration::from_secs(13);
    let range = to - Duration::from_secs(10)..to;
    let counted = busy.iter().filter(|time| range.contains(time)).count();
    let (per_s, report) = traffic(member, "busy/", &format!("span_s=10&to={}", to.unix_s()));
    assert!(
        agrees(per_s * 10.0, counted, 5.0 * TOLERANCE),
        "{counted}: {report}"
    );

    for span_s in [300, 900, 3600] {
        for (prefix, times) in [("busy/", &busy), ("rare/", &rare)] {
            let (per_s, report) = traffic(member, prefix, &format!("span_s={span_s}"));
            let shown = per_s * number(&report["covered_s"]);
            assert!(agrees(shown, times.len(), TOLERANCE), "{prefix}: {report}");
            assert!(
                items(&report["restarted_members"]).contains(&"m1".into()),
                "{report}"
            );
        }
    }
}
