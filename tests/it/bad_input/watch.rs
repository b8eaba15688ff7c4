//! Invalid use of watch streams.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::rpc::{Duplex, Rpc};

use crate::support::compare::{on_both, put};

type WatchStream = Duplex<pb::WatchRequest>;

fn key(key: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

fn stream(rpc: &Rpc) -> WatchStream {
    rpc.open()
}

async fn next(stream: &mut WatchStream) -> pb::WatchResponse {
    stream.next().await.expect("the stream is open")
}

/// A rejected watch gets one response that is both created and canceled, with ID -1.
fn assert_watch_rejected(response: &pb::WatchResponse, reason: &str) {
    assert!(response.created && response.canceled, "{response:?}");
    assert_eq!(
        (response.watch_id, response.cancel_reason.as_str()),
        (-1, reason)
    );
}

#[tokio::test]
async fn rejects_duplicate_watch_id() {
    on_both("watch-id", async |rpc, _| {
        let mut stream = stream(rpc);
        for _ in 0..2 {
            stream
                .create(pb::WatchCreateRequest {
                    watch_id: 9,
                    ..key("k")
                })
                .await;
        }

        let first = next(&mut stream).await;
        assert_eq!(
            (first.watch_id, first.created, first.canceled),
            (9, true, false)
        );

        let reason = "mvcc: duplicate watch ID provided on the WatchStream";
        assert_watch_rejected(&next(&mut stream).await, reason);
    })
    .await;
}

#[tokio::test]
async fn rejects_empty_range() {
    on_both("watch-range", async |rpc, _| {
        let mut stream = stream(rpc);
        for end in ["a", "b"] {
            stream
                .create(pb::WatchCreateRequest {
                    range_end: end.into(),
                    ..key("b")
                })
                .await;
            assert_watch_rejected(&next(&mut stream).await, "mvcc: watcher range is empty");
        }
    })
    .await;
}

#[tokio::test]
async fn rejects_negative_start_revision() {
    on_both("watch-negative", async |rpc, _| {
        let mut stream = stream(rpc);
        stream
            .create(pb::WatchCreateRequest {
                start_revision: -3,
                ..key("k")
            })
            .await;
        let reason = "etcdserver: mvcc: required revision has been compacted";
        assert_watch_rejected(&next(&mut stream).await, reason);
    })
    .await;
}

#[tokio::test]
async fn ignores_cancel_of_unknown_id() {
    on_both("watch-cancel", async |rpc, _| {
        let mut stream = stream(rpc);
        stream.create(key("k")).await;
        assert!(next(&mut stream).await.created);

        for id in [5, -1, i64::MAX] {
            stream.cancel(id).await;
        }

        // Responses are ordered. If the next one is the put's event, the cancels had no response.
        rpc.call(put("k", "v")).await.expect("put");
        assert_eq!(next(&mut stream).await.events.len(), 1);

        stream.cancel(0).await;
        let response = next(&mut stream).await;
        assert!(response.canceled && response.cancel_reason.is_empty() && response.watch_id == 0);
    })
    .await;
}

#[tokio::test]
async fn ignores_progress_request_without_watchers() {
    on_both("watch-progress", async |rpc, _| {
        let mut stream = stream(rpc);
        stream.progress().await;
        stream.create(key("k")).await;
        let response = next(&mut stream).await;
        assert!(response.created && response.watch_id == 0, "{response:?}");
    })
    .await;
}

#[tokio::test]
async fn ignores_empty_request() {
    on_both("watch-none", async |rpc, _| {
        let mut stream = stream(rpc);
        stream
            .send(pb::WatchRequest {
                request_union: None,
            })
            .await;
        stream.create(key("k")).await;
        assert!(next(&mut stream).await.created);
    })
    .await;
}

#[tokio::test]
async fn ignores_unknown_filter() {
    on_both("watch-filter", async |rpc, _| {
        let mut stream = stream(rpc);
        stream
            .create(pb::WatchCreateRequest {
                filters: vec![7, -1],
                ..key("k")
            })
            .await;
        assert!(next(&mut stream).await.created);

        rpc.call(put("k", "v")).await.expect("put");
        assert_eq!(next(&mut stream).await.events.len(), 1);
    })
    .await;
}

#[tokio::test]
async fn compacted_start_revision_cancels_watch() {
    on_both("watch-compacted", async |rpc, _| {
        for value in ["1", "2", "3", "4"] {
            rpc.call(put("k", value)).await.expect("put");
        }

        let compact = pb::CompactionRequest {
            revision: 4,
            physical: true,
        };
        rpc.call(compact).await.expect("compaction");

        let mut stream = stream(rpc);
        stream
            .create(pb::WatchCreateRequest {
                start_revision: 2,
                ..key("k")
            })
            .await;

        let response = next(&mut stream).await;
        assert!(response.created && !response.canceled, "{response:?}");
        let response = next(&mut stream).await;
        assert!(
            response.canceled && response.compact_revision == 4,
            "{response:?}"
        );
        assert_eq!(response.cancel_reason, "");
        assert_eq!(response.header.expect("header").revision, 0);
    })
    .await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn serves_100k_watchers_on_one_stream() {
    const COUNT: usize = 100_000;
    on_both("watch-many", async |rpc, _| {
        let mut stream = stream(rpc);
        let requests = stream.requests.clone();
        let sender = tokio::spawn(async move {
            for number in 0..COUNT {
                let create = key(&format!("k{number}"));
                let union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
                let request = pb::WatchRequest {
                    request_union: union,
                };
                requests.send(request).await.expect("the stream is open");
            }
        });
        for number in 0..COUNT {
            let response = next(&mut stream).await;
            assert!(response.created, "{response:?}");
            assert_eq!(usize::try_from(response.watch_id), Ok(number));
        }

        sender.await.expect("the sender finishes");
        rpc.call(put("k99999", "v")).await.expect("put");
        let response = next(&mut stream).await;
        assert_eq!((response.watch_id, response.events.len()), (99_999, 1));
    })
    .await;
}
