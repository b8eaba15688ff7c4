//! A reader learns the size of a value only when it has loaded it. Many small values must not make it load as many large ones.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::{Duplex, Rpc};

use super::memory_usage::{FIXED_THREADS, peak_bytes};
use crate::support::compare::{op, put, range, txn};

const LARGE_KEYS: usize = 80;

async fn watch(rpc: &Rpc, request: pb::WatchCreateRequest) -> Duplex<pb::WatchRequest> {
    let mut stream = rpc.open::<pb::WatchRequest>();
    stream.create(request).await;
    assert!(stream.next().await.expect("the stream is open").created);
    stream
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn large_values_after_small_ones_stay_within_the_limit() {
    let dir = TestDir::new("large-values");
    let flags = ["--memory-limit=64MiB", FIXED_THREADS];
    let member = Member::plain(&dir).flags(flags).started();
    let rpc = member.rpc().await;
    let check = |reader: &str| {
        let mib = peak_bytes(&member) >> 20;
        assert!(mib < 64, "{mib} MiB after {reader}");
    };

    for first in (0..8300).step_by(100) {
        let puts = (first..first + 100).map(|number| op(put(&format!("a/{number}"), "v")));
        rpc.call(txn(puts.collect())).await.expect("fits");
    }
    for number in 0..LARGE_KEYS {
        let large = put(&format!("b/{number}"), &"v".repeat(1 << 20));
        rpc.call(large).await.expect("fits");
    }
    rpc.call(put("last", "v")).await.expect("fits");
    check("the puts");

    let filtered = pb::RangeRequest {
        max_mod_revision: 1,
        ..range("a/", "c")
    };
    assert!(rpc.call(filtered).await.expect("it is read").kvs.is_empty());
    check("a range");

    let from_start = pb::WatchCreateRequest {
        key: "last".into(),
        start_revision: 1,
        ..Default::default()
    };
    let response = watch(&rpc, from_start).await.next().await;
    assert_eq!(response.expect("it catches up").events.len(), 1);
    check("a watch of the history");

    rpc.call(pb::HashKvRequest::default())
        .await
        .expect("it is hashed");
    check("a hash");

    let with_previous = pb::WatchCreateRequest {
        key: "b/".into(),
        range_end: "c".into(),
        prev_kv: true,
        ..Default::default()
    };
    let mut stream = watch(&rpc, with_previous).await;
    let delete = pb::DeleteRangeRequest {
        key: "b/".into(),
        range_end: "c".into(),
        prev_kv: false,
    };
    rpc.call(delete).await.expect("it is deleted");
    let response = stream.next().await;
    check("a watch with previous values");

    // They are more than the whole limit.
    let events = response.expect("the stream is open").events;
    let previous = events.iter().flat_map(|event| &event.prev_kv);
    let bytes: usize = previous.map(|pair| pair.value.len()).sum();
    assert_eq!(bytes, LARGE_KEYS << 20);
}
