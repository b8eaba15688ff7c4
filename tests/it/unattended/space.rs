//! The default settings keep the store below its quota.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until_async;
use tonic::Code;

use crate::support::compare::{delete, get, put};

const QUOTA_BYTES: usize = 2 << 20;
const VALUE_BYTES: usize = 8 << 10;
const WRITERS: usize = 8;

fn member_with_quota(dir: &TestDir) -> Member {
    Member::plain(dir).flag(format!("--quota-backend-bytes={QUOTA_BYTES}"))
}

#[tokio::test]
#[ignore = "slow tier: long"]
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
