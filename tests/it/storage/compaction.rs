//! Automatic compaction of the history.

use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::until::{until, until_async};
use serde_json::Value;
use tonic::{Code, Status};

use crate::support::compare::{get, put};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const QUOTA: &str = "--quota-backend-bytes=2097152";
const ONE_DAY: &str = "--auto-compaction-retention=24h";
const PERIOD: Duration = Duration::from_secs(6);

#[tokio::test]
async fn periodic_compaction_keeps_recent_history() {
    let dir = TestDir::new("auto-compaction");
    let member = Member::plain(&dir)
        .flag("--auto-compaction-retention=2s")
        .started();
    let rpc = member.rpc().await;
    let old = rpc
        .call(put("k", "old"))
        .await
        .expect("put")
        .header
        .expect("header")
        .revision;
    let mut latest = old;

    // Keep writing until the old revision is compacted.
    until_async(async || {
        let header = rpc.call(put("k", "new")).await.expect("put").header;
        latest = latest.max(header.expect("header").revision);
        let at_old = pb::RangeRequest {
            revision: old,
            ..get("k")
        };
        match rpc.call(at_old).await {
            Err(status) if status.message() == COMPACTED => Ok(()),
            other => Err(other),
        }
    })
    .await;

    let recent = pb::RangeRequest {
        revision: latest - 1,
        ..get("k")
    };
    assert_eq!(
        rpc.call(recent)
            .await
            .expect("recent history is kept")
            .count,
        1
    );
    member.wait_log(|line| line.contains("finished scheduled compaction"));
}

#[tokio::test]
async fn period_continues_after_a_restart() {
    let dir = TestDir::new("compaction-restart");
    let mut member = Member::plain(&dir).started();
    member.run_ok(&["put", "k", "old"]);
    member.run_ok(&["put", "k", "new"]);
    let written = Instant::now();

    // The process that compacts must be younger than the period.
    until(|| {
        (written.elapsed() > PERIOD)
            .then_some(())
            .ok_or("too young")
    });
    member.set_flags([format!("--auto-compaction-retention={}s", PERIOD.as_secs())]);
    member.stop();
    let restarted = Instant::now();
    member.start();

    member.wait_log(|line| line.contains("completed auto compaction"));
    assert!(restarted.elapsed() < PERIOD, "the period began again");
}

/// Overwrites one key with three times the quota. Returns the first error.
async fn overwrite_beyond_quota(member: &Member) -> Result<(), Status> {
    let rpc = member.rpc().await;
    let value = "x".repeat(100_000);
    for _ in 0..60 {
        rpc.call(put("k", &value)).await?;
    }
    Ok(())
}

#[tokio::test]
async fn explicit_retention_gives_way_to_writes_with_a_warning() {
    let dir = TestDir::new("retention-gives-way");
    let member = Member::plain(&dir).flags([QUOTA, ONE_DAY]).started();
    overwrite_beyond_quota(&member).await.expect("is accepted");

    let rpc = member.rpc().await;
    let size = rpc
        .call(pb::StatusRequest {})
        .await
        .expect("status")
        .db_size;
    assert!(size > 1_500_000, "only {size} bytes are left");

    until(|| {
        let status = String::from_utf8_lossy(&member.run_cli(&["status"]).stdout).into_owned();
        let is_reported =
            status.contains("History shortened") && status.contains("History since 2");
        is_reported.then_some(()).ok_or(status)
    });
}

#[tokio::test]
async fn explicit_retention_does_not_give_way_to_a_rejected_write() {
    let dir = TestDir::new("retention-kept");
    let member = Member::plain(&dir).flags([QUOTA, ONE_DAY]).started();
    let rpc = member.rpc().await;
    let first = rpc.call(put("k", &"x".repeat(100_000))).await;
    let revision = first.expect("fits").header.expect("header").revision;
    rpc.call(put("k", "new")).await.expect("fits");

    // These keys alone leave too little of the quota to disarm an alarm.
    let value = "x".repeat(950_000);
    rpc.call(put("a", &value)).await.expect("fits");
    rpc.call(put("b", &value)).await.expect("fits");

    // The first write cannot fit, and raises the alarm. The second would fit without the history.
    for bytes in [300_000, 150_000] {
        let rejected = rpc.call(put("c", &"x".repeat(bytes))).await;
        let status = rejected.expect_err("is rejected");
        assert_eq!(status.code(), Code::ResourceExhausted);
    }

    // The member checks every second whether it can disarm the alarm.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let old = pb::RangeRequest {
        revision,
        ..get("k")
    };
    rpc.call(old).await.expect("the history remains");
}

#[tokio::test]
async fn explicit_retention_never_gives_way_in_place_of_etcd() {
    let dir = TestDir::new("retention-strict");
    let binary = dir.path().join("bin/etcd");
    std::fs::create_dir(dir.path().join("bin")).expect("creates");
    std::os::unix::fs::symlink(kvorum_bin(), &binary).expect("links");
    let member = Member::etcd(&binary, &dir)
        .flags([QUOTA, ONE_DAY])
        .started();

    let status = overwrite_beyond_quota(&member)
        .await
        .expect_err("is rejected");
    assert_eq!(status.code(), Code::ResourceExhausted);
}

#[tokio::test]
async fn history_alone_raises_no_warning() {
    let dir = TestDir::new("history-no-warning");
    let member = Member::plain(&dir)
        .flags([QUOTA, "--auto-compaction-retention=auto"])
        .started();
    let rpc = member.rpc().await;
    let value = "x".repeat(100_000);
    for _ in 0..18 {
        rpc.call(put("k", &value)).await.expect("fits");
    }

    // A member's checks are unknown for its first seconds, so its report has the history by the time they are known.
    let checks = until(|| {
        let output = member.run_cli(&["status", "--json"]);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let checks = report["checks"].as_array().ok_or("no status")?;
        let is_known = checks
            .iter()
            .all(|check| check["name"] != "disk-space" || check["severity"] != "unknown");
        is_known.then(|| checks.clone()).ok_or("unknown")
    });
    assert!(
        checks.iter().all(|check| check["name"] != "quota"),
        "{checks:?}"
    );
    assert!(!member.log().contains("of its quota"));
}
