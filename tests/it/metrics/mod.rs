//! Prometheus metrics: names, types, labels and buckets must match etcd's, and values must track the server's work.
//!
//! `list` has the expected metrics, and `text` parses a scrape.

mod list;
mod sites;
pub(crate) mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::golden::assert_frozen;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until_async;

use crate::support::compare::{delete, get, op, put, txn};
use list::listed;

pub(crate) use text::fetch;
use text::{Scrape, http_get};

/// Listed metrics that a member without peers does not export, with reasons. etcd also creates the peer series only
/// once it has a peer.
const NOT_EXPORTED: &[(&str, &str)] = &[
    ("etcd_network_active_peers", "no peers"),
    ("etcd_network_disconnected_peers_total", "no peers"),
    ("etcd_network_peer_received_bytes_total", "no peers"),
    ("etcd_network_peer_received_failures_total", "no peers"),
    ("etcd_network_peer_round_trip_time_seconds", "no peers"),
    ("etcd_network_peer_sent_bytes_total", "no peers"),
    ("etcd_network_peer_sent_failures_total", "no peers"),
    ("etcd_network_snapshot_receive_failures", "no peers"),
    ("etcd_network_snapshot_receive_inflights_total", "no peers"),
    ("etcd_network_snapshot_receive_success", "no peers"),
    (
        "etcd_network_snapshot_receive_total_duration_seconds",
        "no peers",
    ),
    ("etcd_network_snapshot_send_failures", "no peers"),
    ("etcd_network_snapshot_send_inflights_total", "no peers"),
    ("etcd_network_snapshot_send_success", "no peers"),
    (
        "etcd_network_snapshot_send_total_duration_seconds",
        "no peers",
    ),
    (
        "etcd_network_server_stream_failures_total",
        "no stream has failed",
    ),
    ("etcd_server_learner_promote_failures", "no learners"),
    ("etcd_server_go_version", "kvorum is not written in Go"),
];

/// Metrics that only etcd has, with reasons.
const ONLY_ETCD: &[(&str, &str)] = &[
    ("go_", "kvorum is not written in Go"),
    ("etcd_server_go_version", "kvorum is not written in Go"),
    ("etcd_debugging_store_", "etcd's v2 store"),
    ("etcd_grpc_proxy_", "etcd's gRPC proxy"),
    ("etcd_debugging_server_watch_send_loop_", "new in 3.7"),
];

/// Makes requests that change every metric.
async fn run_workload(rpc: &Rpc) {
    for key in ["a", "b"] {
        rpc.call(put(key, "1")).await.expect("put");
    }

    rpc.call(get("a")).await.expect("range");
    let group = txn(vec![op(put("a", "2")), op(put("c", "3")), op(get("a"))]);
    rpc.call(group).await.expect("txn");
    rpc.call(delete("b")).await.expect("delete");

    let lease = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    rpc.call(lease).await.expect("grant");
    let compact = pb::CompactionRequest {
        revision: 3,
        physical: true,
    };
    rpc.call(compact).await.expect("compaction");

    let hash = pb::HashKvRequest { revision: 0 };
    rpc.call(hash).await.expect("hash");
    open_and_close_watch(rpc).await;
}

/// Opens a watch and drops it.
async fn open_and_close_watch(rpc: &Rpc) {
    let mut watch = rpc.open::<pb::WatchRequest>();
    let create = pb::WatchCreateRequest {
        key: "a".into(),
        ..Default::default()
    };
    watch.create(create).await;
    assert!(watch.next().await.expect("created").created);
}

fn find<'a>(rows: &'a [(&str, &str)], name: &str) -> Option<&'a str> {
    let row = rows.iter().find(|(start, _)| name.starts_with(start));
    row.map(|(_, reason)| *reason)
}

#[tokio::test]
async fn exported_metrics_match_list() {
    let dir = TestDir::new("metrics-list");
    let server = Member::plain(&dir).flag("--metrics=extensive").started();
    let rpc = server.rpc().await;
    run_workload(&rpc).await;
    fetch(server.address(), "/readyz");

    let raise = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: 0,
        alarm: pb::AlarmType::Nospace.into(),
    };
    rpc.call(raise).await.expect("raised");

    let scrape = Scrape::fetch(server.address());
    let listed = listed();
    let mut mismatches = Vec::new();
    for row in &listed {
        match (scrape.families.get(row.name), find(NOT_EXPORTED, row.name)) {
            (Some(exported), None) if *exported == row.family => {}
            (None, Some(_)) => {}
            (exported, reason) => mismatches.push(format!(
                "{}: exported {exported:?}, listed {:?}, {reason:?}",
                row.name, row.family
            )),
        }
    }

    let unlisted = scrape
        .families
        .keys()
        .filter(|name| !name.starts_with("kvorum_"))
        .filter(|name| !listed.iter().any(|row| row.name == *name));
    mismatches.extend(unlisted.map(|name| format!("{name}: not in the list")));
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));

    let read_by_mixin = listed.iter().filter(|row| row.marks.contains('M')).count();
    println!(
        "{} metrics of etcd 3.6, {} of them not exported; {read_by_mixin} are read by etcd-mixin",
        listed.len(),
        NOT_EXPORTED.len()
    );
}

#[tokio::test]
async fn metric_families_match_etcd() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let dir = TestDir::new("metrics-etcd");
    let flags = ["--metrics=extensive", "--unsafe-no-fsync"];
    let theirs = Member::etcd(&etcd, &dir).flags(flags).started();
    let ours = Member::plain(&dir).flag("--metrics=extensive").started();
    let mut scrapes = Vec::new();
    for server in [&theirs, &ours] {
        let rpc = server.rpc().await;
        run_workload(&rpc).await;
        scrapes.push(Scrape::fetch(server.address()));
    }

    let [theirs, ours] = &scrapes[..] else {
        unreachable!("two servers")
    };

    let mut mismatches = Vec::new();
    let mut compared = 0;
    for (name, family) in &theirs.families {
        match (ours.families.get(name), find(ONLY_ETCD, name)) {
            (Some(exported), None) if exported == family => compared += 1,
            (None, Some(_)) => {}
            (exported, reason) => {
                mismatches.push(format!("{name}: {exported:?}, etcd {family:?}, {reason:?}"));
            }
        }
    }

    // The same workload must produce the same counts.
    for series in [
        "etcd_mvcc_put_total",
        "etcd_mvcc_delete_total",
        "etcd_mvcc_txn_total",
        "etcd_debugging_mvcc_keys_total",
        "etcd_debugging_mvcc_current_revision",
        "etcd_debugging_mvcc_compact_revision",
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "etcd_debugging_lease_granted_total",
        "etcd_debugging_lease_ttl_total_sum",
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds_count",
    ] {
        let theirs = theirs.value(series);
        let ours = ours.value(series);
        if theirs.total_cmp(&ours).is_ne() {
            mismatches.push(format!("{series}: {ours}, etcd {theirs}"));
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    println!("{compared} metric families match etcd's");
}

/// The series that etcd-mixin's alerts and dashboards use, except for peer metrics.
const MIXIN: &[&str] = &[
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "grpc_server_handled_total{grpc_code=\"Unknown\",grpc_method=\"Put\",",
    "grpc_server_handled_total{grpc_code=\"FailedPrecondition\",grpc_method=\"Put\",",
    "grpc_server_handled_total{grpc_code=\"ResourceExhausted\",grpc_method=\"Put\",",
    "grpc_server_handled_total{grpc_code=\"Internal\",grpc_method=\"Put\",",
    "grpc_server_handled_total{grpc_code=\"Unavailable\",grpc_method=\"Put\",",
    "grpc_server_handled_total{grpc_code=\"DataLoss\",grpc_method=\"Put\",",
    "grpc_server_handled_total{grpc_code=\"DeadlineExceeded\",grpc_method=\"Put\",",
    "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Watch\",\
     grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"}",
    "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"LeaseKeepAlive\",\
     grpc_service=\"etcdserverpb.Lease\",grpc_type=\"bidi_stream\"}",
    "grpc_server_started_total{grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",\
     grpc_type=\"bidi_stream\"}",
    "grpc_server_started_total{grpc_method=\"LeaseKeepAlive\",grpc_service=\"etcdserverpb.Lease\",\
     grpc_type=\"bidi_stream\"}",
    "grpc_server_started_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}",
    "grpc_server_handling_seconds_bucket{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",\
     grpc_type=\"unary\",le=\"0.1\"}",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.512\"}",
    "etcd_disk_backend_commit_duration_seconds_bucket{le=\"0.256\"}",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_server_quota_backend_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "process_resident_memory_bytes",
];

#[tokio::test]
async fn mixin_series_exist_at_startup() {
    let dir = TestDir::new("metrics-mixin");
    let server = Member::plain(&dir).flag("--metrics=extensive").started();
    let scrape = Scrape::fetch(server.address());
    let missing: Vec<_> = MIXIN
        .iter()
        .filter(|series| {
            !scrape
                .samples
                .keys()
                .any(|exported| exported.starts_with(*series))
        })
        .collect();
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Starts a member with TLS and backups, which exports the most metrics, and returns a scrape.
async fn scrape_with_all_features() -> String {
    let dir = TestDir::new("metrics-monitoring");
    // With TLS, the certificate expiry metrics are exported.
    let member = Member::plain(&dir).flag("--listen-console-url=https://127.0.0.1:0");

    let backups = dir.path().join("backups");
    std::fs::create_dir(&backups).expect("a new directory");
    let server = member
        .flag(format!("--backup-target={}", backups.display()))
        .flag(BackupKeys::new(&dir).member_flag())
        .started();
    let has_started = |text: &str| {
        text.contains("certificate=")
            && text.contains("kvorum_health_check_status")
            && text.contains("kvorum_memory_used_bytes")
            && text.contains("kvorum_backup_last_verified_timestamp_seconds")
            && text.contains("kvorum_backup_archived_revision")
    };
    scrape_until(server.address(), has_started).await
}

/// etcd's metrics are recorded in `list`.
#[tokio::test]
async fn own_metrics_are_frozen() {
    let mut families = Scrape::parse(&scrape_with_all_features().await).families;
    families.retain(|name, _| name.starts_with("kvorum_"));

    let lines = families
        .iter()
        .map(|(name, family)| format!("{name} {:?} {:?}", family.kind, family.labels));
    assert_frozen("metrics", lines);
}

#[tokio::test]
async fn manual_lists_every_metric() {
    let path = kvorum_tests::process::repo_path("assets/manual/metrics.md");
    let page = std::fs::read_to_string(path).expect("a page of the manual");
    let rows = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    let documented: BTreeMap<&str, &str> = rows.collect();

    let exported = scrape_with_all_features().await;
    let types = exported
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let mut expected = BTreeSet::from([
        "kvorum_application_share_used_ratio",
        "kvorum_client_certificate_expiry_timestamp_seconds",
    ]);
    for (name, kind) in types {
        let cell = format!("| {kind} |");
        let row = documented.get(name);
        assert!(
            row.is_some_and(|row| row.contains(&cell)),
            "metrics.md lacks the {kind} {name}"
        );
        expected.insert(name);
    }

    expected.extend(listed().iter().map(|row| row.name));
    expected.remove("etcd_server_go_version");
    assert_eq!(documented.into_keys().collect::<BTreeSet<_>>(), expected);
}

#[tokio::test]
async fn packaged_alerts_and_dashboard_use_existing_metrics() {
    let exported = scrape_with_all_features().await;
    let is_known = |name: &str| {
        let family = name.strip_suffix("_bucket").unwrap_or(name);
        listed().iter().any(|row| row.name == family)
            || exported.contains(&format!("# TYPE {family} "))
    };

    for file in ["alerts.yaml", "grafana.json"] {
        let path = kvorum_tests::process::repo_path("packaging").join(file);
        let text = std::fs::read_to_string(path).expect("a file of the package");
        let args =
            text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
        let prefixes = ["etcd_", "grpc_server_", "kvorum_", "process_"];
        let mut names = args.filter(|word| prefixes.iter().any(|prefix| word.starts_with(prefix)));
        assert_eq!(names.find(|name| !is_known(name)), None, "{file}");
        assert!(text.contains("etcd_server_has_leader"), "{file}");
    }
}

#[tokio::test]
async fn info_has_own_version_and_follows_the_cluster_name() {
    let dir = TestDir::new("metrics-info");
    let server = Member::plain(&dir).named("kv1").started();
    let version = env!("CARGO_PKG_VERSION");

    for name in ["north", "south"] {
        server.run_ok(&["config", "set", &format!("cluster-name={name}")]);
        let info =
            format!(r#"kvorum_info{{cluster_name="{name}",member="kv1",version="{version}"}} 1"#);
        let text = scrape_until(server.address(), |text| text.contains(&info)).await;
        assert_eq!(text.matches("kvorum_info{").count(), 1, "{text}");
    }
}

#[test]
fn packaged_alerts_pass_their_promtool_tests() {
    let Some(promtool) = kvorum_tests::skip::program_or_skip("promtool") else {
        return;
    };

    let tests = kvorum_tests::process::repo_path("tests/it/metrics/alerts_test.yaml");
    let mut command = std::process::Command::new(promtool);
    let output = kvorum_tests::cli::output(command.args(["test", "rules"]).arg(tests));
    assert!(
        output.status.success(),
        "{}",
        kvorum_tests::cli::text(&output)
    );
}

#[tokio::test]
async fn values_track_workload_in_etcd_format() {
    let dir = TestDir::new("metrics-values");
    let server = Member::plain(&dir).started();
    let rpc = server.rpc().await;
    let before = Scrape::fetch(server.address());
    for key in ["a", "b"] {
        rpc.call(put(key, "1")).await.expect("put");
    }

    for key in ["a", "nothing", "nothing"] {
        rpc.call(delete(key)).await.expect("delete");
    }

    for _ in 0..6 {
        open_and_close_watch(&rpc).await;
    }

    let id = before
        .samples
        .keys()
        .find_map(|series| series.strip_prefix("etcd_server_id"))
        .expect("a member ID")
        .to_owned();
    let text = scrape_until(server.address(), |text| text.contains(CANCELED)).await;

    for line in [
        "etcd_mvcc_put_total 2",
        "etcd_debugging_mvcc_keys_total 1",
        "etcd_mvcc_delete_total 3",
        "etcd_debugging_mvcc_total_put_size_in_bytes 4",
        "etcd_debugging_mvcc_events_total 0",
        "etcd_server_version{server_version=\"3.6.14\"} 1",
        "etcd_cluster_version{cluster_version=\"3.6\"} 1",
        "etcd_server_is_learner 0",
        "etcd_server_proposals_pending 0",
        "etcd_debugging_mvcc_watcher_total 0",
        "etcd_debugging_mvcc_watch_stream_total 0",
        "etcd_server_apply_duration_seconds_count{op=\"DeleteRange\",success=\"true\",version=\"v3\"} 3",
        &format!("etcd_server_id{id} 1"),
        CANCELED,
    ] {
        assert!(
            text.lines().any(|exported| exported == line),
            "{line}\n{text}"
        );
    }

    assert!(!text.contains("grpc_server_handling_seconds"));
    let after = Scrape::fetch(server.address());
    let syncs = "etcd_disk_wal_fsync_duration_seconds_count";
    assert!(after.value(syncs) >= before.value(syncs) + 4.0);

    let bytes = "etcd_disk_wal_write_bytes_total";
    assert!(after.value(bytes) > before.value(bytes));
    let applied = "etcd_server_proposals_applied_total";
    assert!(after.value(applied) >= before.value(applied) + 4.0);
}

const CANCELED: &str = "grpc_server_handled_total{grpc_code=\"Canceled\",grpc_method=\"Watch\",\
                        grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"} 6";

/// Scrapes until the output satisfies `is_ready`.
async fn scrape_until(address: SocketAddr, is_ready: impl Fn(&str) -> bool) -> String {
    until_async(async || {
        let text = fetch(address, "/metrics");
        if is_ready(&text) { Ok(text) } else { Err(text) }
    })
    .await
}

#[tokio::test]
async fn reports_rejected_write_and_alarm() {
    let dir = TestDir::new("metrics-refused");
    let server = Member::plain(&dir)
        .flag("--quota-backend-bytes=53248")
        .started();
    let rpc = server.rpc().await;
    let value = "x".repeat(60_000);
    rpc.call(put("k", &value))
        .await
        .expect_err("the quota is exceeded");

    let keep = pb::PutRequest {
        ignore_value: true,
        ..put("no such key", "")
    };
    rpc.call(keep).await.expect_err("the key does not exist");

    let scrape = Scrape::fetch(server.address());
    let alarm = scrape
        .samples
        .keys()
        .find(|series| series.starts_with("etcd_debugging_server_alarms{alarm_type=\"NOSPACE\""));
    assert!(alarm.is_some(), "{:?}", scrape.samples.keys());
    assert_eq!(
        scrape.value("etcd_mvcc_put_total").to_bits(),
        0.0_f64.to_bits()
    );

    let health = "etcd_server_health_failures";
    assert_eq!(
        http_get(server.address(), "/health"),
        (
            "503".to_owned(),
            "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n".to_owned()
        )
    );

    fetch(server.address(), "/health?exclude=NOSPACE");
    let scrape = Scrape::fetch(server.address());
    assert_eq!(
        [
            scrape.value(health),
            scrape.value("etcd_server_health_success")
        ],
        [1.0, 1.0]
    );
}
