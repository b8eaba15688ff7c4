//! The default settings keep the store below its quota.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::cli::succeeded;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::{until, until_async};
use tonic::Code;

use crate::support::compare::{delete, get, put};

const QUOTA_BYTES: usize = 2 << 20;
const VALUE_BYTES: usize = 8 << 10;
const WRITERS: usize = 8;

fn member_with_quota(dir: &TestDir) -> Member {
    Member::plain(dir).flag(format!("--quota-backend-bytes={QUOTA_BYTES}"))
}

#[tokio::test]
#[ignore = "slow tier"]
async fn overwrites_never_exhaust_quota() {
    let dir = TestDir::new("overwrites");
    let member = member_with_quota(&dir).started();
    let rpc = member.rpc().await;

    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        let rpc = rpc.clone();
        let value = "x".repeat(VALUE_BYTES);
        writers.spawn(async move {
            for _ in 0..20 * QUOTA_BYTES / VALUE_BYTES / WRITERS {
                rpc.call(put(&format!("k{writer}"), &value))
                    .await
                    .expect("no write fails");
            }
        });
    }

    writers.join_all().await;

    let status = rpc.call(pb::StatusRequest {}).await.expect("status");
    assert!(status.errors.is_empty(), "{status:?}");
    assert!(
        status.db_size as usize <= QUOTA_BYTES + WRITERS * 2 * VALUE_BYTES,
        "{status:?}"
    );

    let recent = pb::RangeRequest {
        revision: status.header.expect("a header").revision - 20,
        ..get("k0")
    };
    rpc.call(recent).await.expect("recent history is kept");
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn deleting_keys_clears_alarm() {
    let dir = TestDir::new("nospace");
    let member = member_with_quota(&dir).started();
    let rpc = member.rpc().await;
    let value = "x".repeat(VALUE_BYTES);
    let mut keys = 0;
    let rejection = loop {
        match rpc.call(put(&format!("k{keys}"), &value)).await {
            Ok(_) => keys += 1,
            Err(status) => break status,
        }
        assert!(
            keys * VALUE_BYTES <= QUOTA_BYTES,
            "live data counts against the quota"
        );
    };
    assert_eq!(rejection.code(), Code::ResourceExhausted);

    rpc.call(put("small", ""))
        .await
        .expect_err("the alarm is raised");

    for key in 0..keys / 2 {
        rpc.call(delete(&format!("k{key}")))
            .await
            .expect("deletes continue");
    }

    until_async(async || rpc.call(put("again", &value)).await).await;
}

#[test]
fn container_probes_pass_at_the_quota_and_fail_without_the_member() {
    let dir = TestDir::new("probes");
    let mut member = Member::plain(&dir)
        .flag("--quota-backend-bytes=1MiB")
        .started();
    let value = "x".repeat(100_000);
    let rejected = (0..100).map(|key| member.run_cli(&["put", &key.to_string(), &value]));
    let error = rejected.map(|put| succeeded(&put)).find_map(Result::err);
    assert!(error.is_some_and(|error| error.contains("space exceeded")));
    until(|| {
        let alarms = member.run_ok(&["ctl", "alarm", "list"]);
        alarms.contains("NOSPACE").then_some(()).ok_or(alarms)
    });

    let probes = [
        (
            include_str!("../../../packaging/compose.yaml"),
            "test: [CMD, kvorum, ",
        ),
        (
            include_str!("../../../packaging/helm/templates/statefulset.yaml"),
            "command: [kvorum, ",
        ),
    ]
    .map(|(file, start)| {
        let (_, rest) = file.split_once(start).expect("it has a probe");
        let (words, _) = rest.split_once(']').expect("a list");
        Vec::from_iter(words.split(", "))
    });

    for probe in &probes {
        member.run_ok(probe);
    }
    member.stop();
    for probe in &probes {
        assert!(!member.run_cli(probe).status.success());
    }
}
