//! The rates on every page and in every range, against what a client has counted. The console's own logic computes them from
//! the responses of the admin API.

mod load;

use std::time::{Duration, Instant};

use kvorum_admin_api::{
    HistoryPoint, HistoryResponse, MemberReport, Rate, TrafficRates, TrafficReport, WatchReport,
};
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::succeeded;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::requests::{get, put};
use kvorum_tests::until::{WAIT_TIMEOUT, until, within};
use kvorum_types::Timestamp;
use kvorum_ui_logic::charts::chart_span::PRESETS;
use kvorum_ui_logic::charts::lines::{Line, Members};
use kvorum_ui_logic::pages::overview::tiles::writes_per_s;
use kvorum_ui_logic::pages::watches::cluster::ClusterWatches;
use serde_json::Value;

use load::{Counted, REQUESTS_PER_ROUND, WRITES_PER_ROUND};

const TOLERANCE: f64 = 0.02;
/// The ranges of *Clients* that reach back to the start of a test, in seconds.
const CLIENTS_SPANS_S: [u64; 2] = [900, 3600];

/// Name of a rate, the count that follows from it, and the client's count.
type Comparison = (&'static str, f64, f64);

fn compare(comparisons: &[Comparison], tolerance: f64) -> Result<(), String> {
    let agrees = |(_, shown, counted): &&Comparison| (shown - counted).abs() <= tolerance * counted;
    let wrong = Vec::from_iter(comparisons.iter().filter(|one| !agrees(one)));
    wrong.is_empty().then_some(()).ok_or(format!("{wrong:?}"))
}

fn fetch(member: &Member, path: &str) -> Value {
    member.admin(&format!("GET /admin/v1/{path}"), None).body
}

/// Compares the tiles of *Overview* and *Watches*, and the charts of *Overview* and *Metrics*.
fn compare_history(member: &Member, span_s: u64, counted: &Counted) -> Result<(), String> {
    let body = fetch(member, &format!("metrics/history?span_s={span_s}"));
    let history: HistoryResponse =
        serde_json::from_value(body).map_err(|error| error.to_string())?;
    let members = Members::new(&history, None);

    let average = |per_s: fn(&HistoryPoint) -> f64| {
        members.rate(&|point| Some(per_s(point))).unwrap_or(0.0) * members.covered_s()
    };
    let intervals = Rate::by_interval(members.reports().flatten(), history.step_s.into(), &|_| {
        Some(0.0)
    });
    let area = |line: &Line| -> f64 {
        let count = |(unix_ms, per_s): &(u64, Option<f64>)| {
            Some((*per_s)? * intervals.range(unix_ms / 1000..).next()?.1.covered_s)
        };
        line.points.iter().filter_map(count).sum()
    };
    let lines = [members.requests_by_type(), members.errors_by_code()].concat();
    let charted = |name: &str| {
        lines
            .iter()
            .filter(|line| line.name == name)
            .map(area)
            .sum()
    };

    let (rounds, writes) = (counted.rounds, WRITES_PER_ROUND * counted.rounds);
    let comparisons = [
        ("writes", average(writes_per_s), writes),
        ("events", average(|point| point.watch_events_per_s), writes),
        (
            "received",
            average(|point| point.network.client_received_bytes_per_s),
            counted.request_bytes,
        ),
        (
            "sent",
            average(|point| point.network.client_sent_bytes_per_s),
            counted.response_bytes + counted.event_bytes,
        ),
        ("put", charted("put"), rounds),
        ("range", charted("range"), rounds),
        ("txn", charted("txn"), rounds),
        ("delete", charted("delete"), rounds),
        ("errors", charted("NotFound"), rounds),
    ];
    compare(&comparisons, TOLERANCE).map_err(|error| format!("in {span_s} s: {error}"))
}

/// Waits until the first `ranges` of the charts agree with the client. The load began after `started`.
#[track_caller]
fn wait_for_history(member: &Member, ranges: usize, counted: &Counted, started: Instant) {
    for (_, _, span_s) in &PRESETS[..ranges] {
        // The long ranges have a minute only once it has ended.
        let outcome = within(2 * WAIT_TIMEOUT, Duration::from_millis(500), || {
            compare_history(member, *span_s, counted)
        });
        outcome.expect("the charts agree with the client");

        let body = fetch(member, &format!("metrics/history?span_s={span_s}"));
        let history: HistoryResponse = serde_json::from_value(body).expect("a valid response");
        let covered_s = Members::new(&history, None).covered_s();
        let possible = 0.9 * counted.seconds..1.05 * started.elapsed().as_secs_f64() + 2.0;
        assert!(possible.contains(&covered_s), "{covered_s} s in {span_s} s");
    }
}

fn leaders(member: &Member) -> Vec<Value> {
    let changes = fetch(member, "leader-changes");
    let changes = changes.as_array().into_iter().flatten();
    changes.map(|change| change["leader"].clone()).collect()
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
    cluster.wait_for_stable_leader().await;
    new
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn charts_agree_with_the_client_through_restarts_and_replacements() {
    let started = Instant::now();
    let mut cluster = Cluster::start("rates-charts", 3);
    cluster.wait_for_stable_leader().await;
    let first_leaders = leaders(&cluster.members[0]);

    // A crash loses the points of the last seconds, which only the peers have then.
    let mut counted = Counted::default();
    counted.run(&cluster, 0, "a/", 75).await;
    counted.run(&cluster, 1, "a/", 100).await;
    cluster.kill(0);
    cluster.spawn(0);
    cluster.wait_for_stable_leader().await;
    counted.run(&cluster, 2, "a/", 75).await;
    cluster.stop(1);
    cluster.restart(1);
    cluster.wait_for_stable_leader().await;
    wait_for_history(&cluster.members[2], 1, &counted, started);

    for old in 0..3 {
        let new = replace(&mut cluster, old).await;
        counted.run(&cluster, new, "a/", 50).await;
        wait_for_history(&cluster.members[new], 1, &counted, started);
    }

    (3..6).for_each(|index| cluster.stop(index));
    (3..6).for_each(|index| cluster.spawn(index));
    cluster.wait_for_stable_leader().await;

    for member in &cluster.members[3..] {
        wait_for_history(member, PRESETS.len(), &counted, started);
        assert!(leaders(member).ends_with(&first_leaders));
    }
}

fn traffic(member: &Member, query: &str) -> TrafficReport {
    let body = fetch(member, &format!("traffic?{query}"));
    serde_json::from_value(body).expect("a valid response")
}

fn prefix_rates(report: &TrafficReport, prefix: &str) -> TrafficRates {
    let mut entries = report.prefixes.iter();
    let entry =
        entries.find(|entry| entry.prefix.clone().unwrap_or_default().bytes() == prefix.as_bytes());
    entry.map(|entry| entry.rates).unwrap_or_default()
}

/// Compares a row of *Clients* with these loads.
fn compare_row(
    rates: TrafficRates,
    covered_s: f64,
    loads: &[Counted],
    has_events: bool,
) -> Result<(), String> {
    let total = |count: fn(&Counted) -> f64| loads.iter().map(count).sum::<f64>();
    let rounds = total(|load| load.rounds);
    let event_bytes = if has_events {
        total(|load| load.event_bytes)
    } else {
        0.0
    };

    let comparisons = [
        (
            "requests",
            rates.requests_per_s * covered_s,
            REQUESTS_PER_ROUND * rounds,
        ),
        ("errors", rates.errors_per_s * covered_s, rounds),
        (
            "received",
            rates.received_bytes_per_s * covered_s,
            total(|load| load.request_bytes),
        ),
        (
            "sent",
            rates.sent_bytes_per_s * covered_s,
            total(|load| load.response_bytes) + event_bytes,
        ),
    ];
    compare(&comparisons, TOLERANCE)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn clients_page_agrees_with_the_client_after_a_restart_and_a_removal() {
    // The harness's polls would count as traffic, so this test avoids them.
    let mut cluster = Cluster::start("rates-clients", 3);
    let removed_id = cluster.status(0).await.id;
    let [mut removed, mut restarted, mut busy, mut rare] = [Counted::default(); 4];
    removed.run(&cluster, 0, "busy/", 100).await;
    restarted.run(&cluster, 1, "busy/", 100).await;
    busy.run(&cluster, 2, "busy/", 200).await;

    cluster.stop(1);
    cluster.restart(1);
    rare.run(&cluster, 1, "rare/", 20).await;

    let wait_for_traffic =
        |cluster: &Cluster, known: &[Counted], lost: &[Counted], names: &[&str]| {
            for span_s in CLIENTS_SPANS_S {
                until(|| {
                    let report = traffic(&cluster.members[2], &format!("span_s={span_s}"));
                    let row = |rates, loads: &[Counted], has_events| {
                        let outcome = compare_row(rates, report.covered_s, loads, has_events);
                        outcome.map_err(|error| format!("{error} in {report:?}"))
                    };

                    row(report.total, &[removed, restarted, busy, rare], true)?;
                    row(report.clients[0].rates, &[known, &[rare]].concat(), true)?;
                    row(report.unattributed, lost, true)?;
                    row(prefix_rates(&report, "busy/"), known, false)?;
                    row(prefix_rates(&report, "rare/"), &[rare], false)?;

                    let mut members = report.unattributed_members.clone();
                    members.sort();
                    (members == names)
                        .then_some(())
                        .ok_or(format!("{members:?}"))
                });
            }
        };
    wait_for_traffic(&cluster, &[removed, busy], &[restarted], &["m1"]);

    cluster.stop(0);
    wait_for_traffic(&cluster, &[busy], &[removed, restarted], &["m0", "m1"]);

    let remove = ["member", "remove", &format!("{removed_id:x}")];
    until(|| succeeded(&cluster.members[2].run_cli(&remove)));
    wait_for_traffic(
        &cluster,
        &[busy],
        &[removed, restarted],
        &["m0 (removed)", "m1"],
    );
}

/// The rates that follow the present: the shortest ranges of *Clients*, the rows of *Watches*, and *Applications*.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn current_rates_agree_with_a_steady_client() {
    let dir = TestDir::new("rates-current");
    let started = Timestamp::now();
    let member = Member::with_ca(&dir, "m0").started();
    member.wait_for_ca();
    let files = member.issue(dir.path(), "shop", &["--prefix=shop/"]);
    let rpc = files.connect(member.address()).await.expect("it connects");

    let mut watch = rpc.open::<pb::WatchRequest>();
    let create = pb::WatchCreateRequest {
        key: "shop/a".into(),
        ..Default::default()
    };
    watch.create(create).await;
    watch.next().await.expect("the watch is created");
    let poll_watches = |before: &ClusterWatches, now: Timestamp| {
        let reports: Vec<MemberReport<WatchReport>> =
            serde_json::from_value(fetch(&member, "watches")).expect("a valid response");
        ClusterWatches::merge(&reports, now.unsigned_ms(), before)
    };
    let first_polled = Timestamp::now();
    let first_poll = poll_watches(&ClusterWatches::default(), first_polled);

    let (mut times, mut puts) = (Vec::new(), 0.0);
    let mut pace = tokio::time::interval(Duration::from_millis(40));
    while Timestamp::now() < first_polled + Duration::from_secs(31) {
        pace.tick().await;
        rpc.call(put("shop/a", "1")).await.expect("written");
        watch.next().await.expect("the watch is open");
        rpc.call(get("shop/a")).await.expect("read");
        times.extend([Timestamp::now(); 2]);
        puts += 1.0;
    }
    let count = |from: Timestamp, to: Timestamp| {
        times
            .iter()
            .filter(|time| (from..to).contains(time))
            .count() as f64
    };

    // An application's rate covers the last 30 to 60 seconds, but not the time before the member's start.
    let before = Timestamp::now();
    let applications = fetch(&member, "applications");
    let after = Timestamp::now();
    let per_s = applications["applications"][0]["activity"]["requests_per_s"].as_f64();
    let shortest = Duration::from_secs(30);
    let longest = after.since(started).min(2 * shortest);
    let lowest = count(after - shortest, after) / longest.as_secs_f64();
    let highest = count(before - longest, after) / shortest.as_secs_f64();
    let possible = (1.0 - TOLERANCE) * lowest..(1.0 + TOLERANCE) * highest;
    assert!(
        possible.contains(&per_s.unwrap_or(0.0)),
        "{possible:?}: {applications}"
    );

    let last_poll = poll_watches(&first_poll, after);
    let polled_s = after.since(first_polled).as_secs_f64();
    let changes = last_poll.lines[0].rates[0] * polled_s;
    compare(&[("changes", changes, puts)], TOLERANCE).expect("Watches agrees");

    // Members count in slices of two seconds, which a zoomed range divides.
    let to = before.whole_second() - Duration::from_secs(3);
    for span_s in [20, 60, 300] {
        let report = traffic(&member, &format!("span_s={span_s}&to={}", to.unix_s()));
        let shown = prefix_rates(&report, "shop/").requests_per_s * report.covered_s;
        let counted = count(to - Duration::from_secs(span_s), to);
        compare(&[("requests", shown, counted)], 5.0 * TOLERANCE).expect("Clients agrees");
    }
}
