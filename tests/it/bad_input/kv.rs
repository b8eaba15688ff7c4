//! Range, Put, DeleteRange, Compact.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::ServerKind;
use tonic::Code;

use crate::support::compare::{assert_rejected, delete, get, on_both, put, range};

const KEY_MISSING: &str = "etcdserver: key is not provided";
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";

#[tokio::test]
async fn rejects_empty_key() {
    on_both("empty-key", async |rpc, _| {
        assert_rejected(rpc.call(get("")).await, Code::InvalidArgument, KEY_MISSING);
        assert_rejected(
            rpc.call(range("", "b")).await,
            Code::InvalidArgument,
            KEY_MISSING,
        );
        assert_rejected(
            rpc.call(put("", "v")).await,
            Code::InvalidArgument,
            KEY_MISSING,
        );

        assert_rejected(
            rpc.call(delete("")).await,
            Code::InvalidArgument,
            KEY_MISSING,
        );
    })
    .await;
}

#[tokio::test]
async fn rejects_oversized_request() {
    on_both("too-large", async |rpc, server_kind| {
        let large = "x".repeat(1_600_000);
        let text = "etcdserver: request is too large";
        assert_rejected(
            rpc.call(put("k", &large)).await,
            Code::InvalidArgument,
            text,
        );
        assert_rejected(
            rpc.call(put(&large, "v")).await,
            Code::InvalidArgument,
            text,
        );

        let fits = "x".repeat(1_500_000);
        rpc.call(put("k", &fits))
            .await
            .expect("1.5 MB are below the limit");

        // Above the transport limit, the gRPC layer rejects the message.
        let huge = "x".repeat(3_000_000);
        let status = rpc
            .call(put("k", &huge))
            .await
            .expect_err("3 MB exceeds the limit");
        assert_eq!(
            status.code(),
            Code::ResourceExhausted,
            "{server_kind:?}: {status:?}"
        );

        let text = "grpc: received message larger than max (3000008 vs. 2097152)";
        assert_eq!(status.message(), text, "{server_kind:?}");
    })
    .await;
}

#[tokio::test]
async fn rejects_invalid_ignore_value() {
    on_both("ignore-value", async |rpc, _| {
        let request = pb::PutRequest {
            ignore_value: true,
            ..put("k", "v")
        };
        let text = "etcdserver: value is provided";
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, text);

        let request = pb::PutRequest {
            ignore_value: true,
            ..put("missing", "")
        };
        let text = "etcdserver: key not found";
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, text);
    })
    .await;
}

#[tokio::test]
async fn rejects_invalid_ignore_lease() {
    on_both("ignore-lease", async |rpc, _| {
        let request = pb::PutRequest {
            ignore_lease: true,
            lease: 5,
            ..put("k", "v")
        };
        let text = "etcdserver: lease is provided";
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, text);

        let request = pb::PutRequest {
            ignore_lease: true,
            ..put("missing", "v")
        };
        let text = "etcdserver: key not found";
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, text);
    })
    .await;
}

#[tokio::test]
async fn inverted_range_is_empty() {
    on_both("reversed-range", async |rpc, _| {
        rpc.call(put("b", "1")).await.expect("put");
        let response = rpc
            .call(range("c", "a"))
            .await
            .expect("an empty range is valid");
        assert_eq!(
            (response.kvs.len(), response.count, response.more),
            (0, 0, false)
        );

        let response = rpc
            .call(range("b", "b"))
            .await
            .expect("an empty range is valid");
        assert_eq!((response.kvs.len(), response.count), (0, 0));

        let request = pb::DeleteRangeRequest {
            range_end: "a".into(),
            ..delete("c")
        };
        let response = rpc.call(request).await.expect("an empty range is valid");
        assert_eq!(response.deleted, 0);

        let revision = response.header.expect("header").revision;
        assert_eq!(revision, 2, "an empty delete keeps the revision");
    })
    .await;
}

#[tokio::test]
async fn zero_range_end_is_unbounded() {
    on_both("open-range", async |rpc, _| {
        for key in ["a", "b", "c"] {
            rpc.call(put(key, key)).await.expect("put");
        }
        let count = async |key, end| rpc.call(range(key, end)).await.expect("range").count;
        assert_eq!(count("b", "\0").await, 2);
        assert_eq!(count("\0", "\0").await, 3);
        assert_eq!(count("\0", "").await, 0, "a single key of one zero byte");
        assert_eq!(count("a", "").await, 1);
    })
    .await;
}

#[tokio::test]
async fn negative_limit_is_unlimited() {
    on_both("negative-limit", async |rpc, _| {
        for key in ["a", "b", "c"] {
            rpc.call(put(key, key)).await.expect("put");
        }
        for limit in [-1, i64::MIN, 0, i64::MAX] {
            let request = pb::RangeRequest {
                limit,
                ..range("a", "z")
            };
            let response = rpc.call(request).await.expect("range");
            assert_eq!(
                (response.kvs.len(), response.count, response.more),
                (3, 3, false),
                "{limit}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn rejects_unknown_sort_options() {
    on_both("sort-option", async |rpc, _| {
        let text = "etcdserver: invalid sort option";
        for value in [3, -1, i32::MAX] {
            let request = pb::RangeRequest {
                sort_order: value,
                ..get("k")
            };
            assert_rejected(rpc.call(request).await, Code::InvalidArgument, text);
        }

        for value in [5, -1, i32::MIN] {
            let request = pb::RangeRequest {
                sort_target: value,
                ..get("k")
            };
            assert_rejected(rpc.call(request).await, Code::InvalidArgument, text);
        }
    })
    .await;
}

#[tokio::test]
async fn validates_range_revision() {
    on_both("revisions", async |rpc, _| {
        for value in ["1", "2", "3"] {
            rpc.call(put("k", value)).await.expect("put");
        }

        let at = async |revision| {
            rpc.call(pb::RangeRequest {
                revision,
                ..get("k")
            })
            .await
        };
        assert_rejected(at(5).await, Code::OutOfRange, FUTURE);
        assert_rejected(at(i64::MAX).await, Code::OutOfRange, FUTURE);

        for revision in [-1, i64::MIN, 0] {
            let response = at(revision)
                .await
                .expect("a negative revision is the current one");
            assert_eq!(response.kvs[0].value, "3");
        }

        let compact = pb::CompactionRequest {
            revision: 3,
            physical: true,
        };
        rpc.call(compact).await.expect("compaction");
        assert_rejected(at(2).await, Code::OutOfRange, COMPACTED);

        assert_eq!(
            at(3).await.expect("the compact revision can be read").kvs[0].value,
            "2"
        );
    })
    .await;
}

#[tokio::test]
async fn rejects_compacted_or_future_compaction() {
    on_both("compact", async |rpc, _| {
        for value in ["1", "2", "3"] {
            rpc.call(put("k", value)).await.expect("put");
        }

        let compact = async |revision| {
            rpc.call(pb::CompactionRequest {
                revision,
                physical: false,
            })
            .await
        };
        assert_rejected(compact(5).await, Code::OutOfRange, FUTURE);
        compact(3).await.expect("the revision exists");
        assert_rejected(compact(3).await, Code::OutOfRange, COMPACTED);
        assert_rejected(compact(2).await, Code::OutOfRange, COMPACTED);
        assert_rejected(compact(-7).await, Code::OutOfRange, COMPACTED);
        compact(4)
            .await
            .expect("the current revision can be compacted");
    })
    .await;
}

#[tokio::test]
async fn revision_filters_do_not_affect_count() {
    on_both("filters", async |rpc, _| {
        for key in ["a", "b", "c"] {
            rpc.call(put(key, key)).await.expect("put");
        }

        let request = pb::RangeRequest {
            min_mod_revision: 4,
            max_mod_revision: 2,
            min_create_revision: 9,
            max_create_revision: 1,
            ..range("a", "z")
        };
        let response = rpc
            .call(request)
            .await
            .expect("contradictory filters are valid");
        assert_eq!(
            (response.kvs.len(), response.count, response.more),
            (0, 3, false)
        );
    })
    .await;
}

#[tokio::test]
async fn rejects_put_with_unknown_lease() {
    on_both("unknown-lease", async |rpc, _| {
        let text = "etcdserver: requested lease not found";
        for lease in [12345, -1, i64::MAX] {
            let request = pb::PutRequest {
                lease,
                ..put("k", "v")
            };
            assert_rejected(rpc.call(request).await, Code::NotFound, text);
        }
        assert_eq!(rpc.call(get("k")).await.expect("range").count, 0);
    })
    .await;
}

#[tokio::test]
async fn rejects_hash_of_future_revision() {
    on_both("hash", async |rpc, server_kind| {
        let response = rpc.call(pb::HashKvRequest { revision: 100 }).await;
        assert_rejected(response, Code::OutOfRange, FUTURE);
        rpc.call(pb::HashKvRequest { revision: 0 })
            .await
            .expect("the current hash");
        assert!(server_kind == ServerKind::Etcd || rpc.call(pb::HashRequest {}).await.is_ok());
    })
    .await;
}
