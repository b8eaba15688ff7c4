//! Exhausted quota: rejected writes, the alarm, and the recovery.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::rpc::Rpc;
use tonic::{Code, Status};

use crate::support::compare::{assert_rejected, delete, get, on_both_with, op, put, txn};

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// The smallest quota that etcd's own suites use: 13 pages.
const QUOTA: &str = "--quota-backend-bytes=53248";

async fn alarm(rpc: &Rpc, action: pb::alarm_request::AlarmAction) -> Vec<i32> {
    let status = rpc.call(pb::StatusRequest {}).await.expect("status");
    let request = pb::AlarmRequest {
        action: action.into(),
        member_id: status.header.expect("header").member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    let response = rpc.call(request).await.expect("the alarm request succeeds");
    response.alarms.iter().map(|member| member.alarm).collect()
}

/// Overwrites one key until the quota is exceeded, and returns the error.
async fn fill(rpc: &Rpc) -> Status {
    let value = "x".repeat(1000);
    for _ in 0..2000 {
        if let Err(status) = rpc.call(put("k", &value)).await {
            return status;
        }
    }
    panic!("2 MB of writes did not exceed the 52 KiB quota");
}

#[tokio::test]
async fn rejects_writes_until_alarm_is_disarmed() {
    use pb::alarm_request::AlarmAction::{Deactivate, Get};
    on_both_with(
        &[QUOTA, "--auto-compaction-retention=0"],
        "quota",
        async |rpc, server_kind| {
            rpc.call(put("first", "v"))
                .await
                .expect("a fresh store is below its quota");
            let status = fill(rpc).await;
            assert_eq!(
                (status.code(), status.message()),
                (Code::ResourceExhausted, NO_SPACE)
            );
            assert_eq!(
                alarm(rpc, Get).await,
                [pb::AlarmType::Nospace as i32],
                "{server_kind:?}"
            );

            let status = rpc.call(pb::StatusRequest {}).await.expect("status");
            assert!(
                status.errors.iter().any(|text| text.contains("NOSPACE")),
                "{status:?}"
            );

            // Every request that needs space is rejected, whatever its size; all others succeed.
            assert_rejected(
                rpc.call(put("a", "")).await,
                Code::ResourceExhausted,
                NO_SPACE,
            );

            let writes = txn(vec![op(put("a", ""))]);
            assert_rejected(rpc.call(writes).await, Code::ResourceExhausted, NO_SPACE);
            let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 };
            assert_rejected(rpc.call(grant).await, Code::ResourceExhausted, NO_SPACE);
            rpc.call(txn(vec![op(get("k"))]))
                .await
                .expect("reads continue");

            let deleted = rpc.call(delete("k")).await.expect("deletes continue");
            let revision = deleted.header.expect("header").revision;

            let compact = pb::CompactionRequest {
                revision,
                physical: true,
            };
            rpc.call(compact).await.expect("compactions continue");
            rpc.call(pb::DefragmentRequest {})
                .await
                .expect("defragmentation succeeds");
            assert_rejected(
                rpc.call(put("a", "")).await,
                Code::ResourceExhausted,
                NO_SPACE,
            );
            assert_eq!(
                alarm(rpc, Deactivate).await,
                [pb::AlarmType::Nospace as i32]
            );

            rpc.call(put("a", "v"))
                .await
                .expect("space is available again");
            assert_eq!(alarm(rpc, Get).await, [] as [i32; 0]);
        },
    )
    .await;
}
