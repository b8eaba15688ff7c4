//! A generator of valid requests that cost far more than their size, against three members with a small memory limit.
//! No member may exceed the limit, neither while serving them nor when it replays its log, and other clients are served.

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::{Duplex, Raw};
use kvorum_tests::until::until;
use pb::request_op::Request;
use tokio::task::JoinSet;

use super::memory_usage::{FIXED_THREADS, has_peak_or_skip, peak_bytes};
use super::ordinary_mixes::run_mix;
use super::small_cluster::{LARGE_KEYS, LARGE_VALUE_BYTES, assert_within_limit, fill, start};
use crate::support::compare::{get, op, put, range, txn};

/// Returns a transaction that repeats one expensive operation, and its description.
fn hostile_txn(random: &mut Rng) -> (pb::TxnRequest, String) {
    let prefix = ["small", "large", ""][random.u64(..3) as usize];
    let all = range(&format!("{prefix}/"), &format!("{prefix}~"));
    let (kind, width) = (random.u64(..5), 1 << random.u64(..7));
    let mut inner = pb::TxnRequest::default();

    for n in 0..width {
        match kind {
            0 => inner.success.push(op(all.clone())),
            1 => inner.success.push(op(pb::RangeRequest {
                limit: 1,
                sort_order: pb::range_request::SortOrder::Descend.into(),
                ..range("small/", "small/2")
            })),
            2 => inner.compare.push(pb::Compare {
                result: pb::compare::CompareResult::NotEqual.into(),
                target: pb::compare::CompareTarget::Value.into(),
                key: all.key.clone(),
                range_end: all.range_end.clone(),
                target_union: None,
            }),
            3 => inner.success.push(op(get("large/0"))),
            _ if n < LARGE_KEYS => inner.success.push(op(pb::PutRequest {
                ignore_value: true,
                prev_kv: true,
                ..put(&format!("large/{n}"), "")
            })),
            _ => {}
        }
    }

    // A transaction may write a key only once, and the sorted ranges are slow in a development build.
    let copies = if [1, 4].contains(&kind) {
        1
    } else {
        1 << random.u64(..7)
    };
    let nested = pb::RequestOp {
        request: Some(Request::RequestTxn(inner)),
    };
    let description = format!("{copies} × {width} operations of kind {kind} on {prefix:?}");
    (txn(vec![nested; copies]), description)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn expensive_transactions_keep_all_members_within_the_limit() {
    let mut cluster = start("hostile-txns").await;
    let other = cluster.rpc(0).await;
    fill(&other).await;

    let mut random = seeded_rng();
    for round in 0..scaled(8) {
        let (mut calls, mut descriptions) = (JoinSet::new(), Vec::new());
        for member in 0..3 {
            let (rpc, (request, description)) =
                (cluster.rpc(member).await, hostile_txn(&mut random));
            descriptions.push(description);
            // Any outcome is acceptable, and the response is not decoded.
            calls.spawn(async move {
                drop(
                    rpc.call_with::<_, ()>("/etcdserverpb.KV/Txn", request, Default::default())
                        .await,
                )
            });
        }

        if round % 2 == 0 {
            cluster.admin(0, put("other", "served")).await;
        } else {
            let member = &cluster.members[round as usize % 3];
            run_mix(member.address(), random.fork()).await;
        }
        calls.join_all().await;
        assert_within_limit(&cluster, &format!("after {descriptions:?}"));
    }

    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_converged().await;
    assert_within_limit(&cluster, "after the replay");
}

#[tokio::test]
async fn rejected_transaction_is_not_decoded_for_the_log_of_slow_requests() {
    let dir = TestDir::new("oversized-txn");
    let flags = ["--memory-limit=64MiB", FIXED_THREADS];
    let member = Member::plain(&dir).flags(flags).started();

    // A development build takes long enough to count these for the request to be slow.
    let empty_operations = Raw([0x12, 0].repeat(750_000).into());
    let rpc = member.rpc().await;
    let rejected =
        rpc.call_with::<_, ()>("/etcdserverpb.KV/Txn", empty_operations, Default::default());
    let status = rejected.await.expect_err("too many");
    assert!(status.message().contains("too many operations"), "{status}");

    if has_peak_or_skip() {
        let mib = peak_bytes(&member) >> 20;
        assert!(mib < 64, "{mib} MiB");
    }
}

#[tokio::test]
async fn oversized_response_says_whether_the_request_was_applied() {
    let cluster = start("oversized-response").await;
    let rpc = cluster.rpc(0).await;
    rpc.call(put("large", &"v".repeat(LARGE_VALUE_BYTES)))
        .await
        .expect("fits");
    let mut reads = vec![op(get("large")); 100];

    let rejected = rpc.call(txn(reads.clone())).await.expect_err("too large");
    assert!(rejected.message().contains("does not fit"), "{rejected}");

    reads.push(op(put("written", "yes")));
    let omitted = rpc.call(txn(reads)).await.expect_err("too large");
    assert!(omitted.message().contains("was applied"), "{omitted}");
    assert_eq!(rpc.call(get("written")).await.expect("served").count, 1);

    // The range is read after the transaction has been applied, but does not see the put that follows it.
    let fitting = txn(vec![op(get("large")), op(put("large", "small"))]);
    let response = rpc
        .call(fitting)
        .await
        .expect("fits")
        .responses
        .remove(0)
        .response;
    let Some(pb::response_op::Response::ResponseRange(read)) = response else {
        panic!("not a range");
    };
    assert_eq!(read.kvs[0].value.len(), LARGE_VALUE_BYTES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn leaking_client_is_rejected_before_ordinary_ones() {
    let dir = TestDir::new("leaking-client");
    let member = Member::plain(&dir)
        .flag(FIXED_THREADS)
        .flag("--memory-limit=32MiB")
        .started();
    let rpc = member.rpc().await;
    let is_rejected = async |stream: &mut Duplex<pb::WatchRequest>, n: usize| {
        let key = n.to_string().into();
        stream
            .create(pb::WatchCreateRequest {
                key,
                ..Default::default()
            })
            .await;
        stream.next().await.expect("the stream stays open").canceled
    };

    let (mut leaking, mut watchers) = (rpc.open(), 0);
    while !is_rejected(&mut leaking, watchers).await {
        watchers += 1;
        assert!(watchers < 4000, "watchers are not limited");
    }
    assert!(!is_rejected(&mut rpc.open(), 0).await);

    let grant = |ttl| {
        let rpc = rpc.clone();
        async move { rpc.call(pb::LeaseGrantRequest { ttl, id: 0 }).await }
    };
    // A larger burst could grow the connection's buffers beyond the client's share, which ends it with its watchers.
    let mut rounds = 0;
    while (0..10)
        .map(|_| grant(1 << 30))
        .collect::<JoinSet<_>>()
        .join_all()
        .await
        .iter()
        .all(Result::is_ok)
    {
        rounds += 1;
        assert!(rounds < 1000, "leases are not limited");
    }
    grant(60).await.expect("short leases are still granted");

    // The health checks run periodically.
    let count = format!("{},{:03}", watchers / 1000, watchers % 1000);
    let status = until(|| {
        let status = String::from_utf8(member.run_cli(&["status"]).stdout).expect("text");
        if status.contains(&format!("a stream with {count} watchers")) {
            Ok(status)
        } else {
            Err(status)
        }
    });
    // The watchers use more memory than the leases, so only they are named.
    assert!(
        !status.contains("leases, a member has reached its memory-limit"),
        "{status}"
    );
}
