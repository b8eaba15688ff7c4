//! RangeStream: the chunks together must equal the result of a range.

use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    AuthenticateRequest, AuthenticateResponse, CompactionRequest, CompactionResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RangeStreamResponse,
};
use tokio::time::timeout;

use crate::client::{CallError, Client, framed};
use crate::test_server::{start_server, start_with_long_drain};
use crate::unary::{PUT, RANGE};

const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";

fn all(limit: i64) -> RangeRequest {
    RangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        limit,
        ..Default::default()
    }
}

/// Writes 200 keys of 2 KiB, which gives several chunks of 64 KiB, the request limit of this server.
async fn fill(client: &Client) {
    for number in 0..200 {
        let request = PutRequest::new(format!("k{number:03}"), vec![b'x'; 2048]);
        client
            .unary::<PutResponse>(PUT, &request)
            .await
            .expect("stored");
    }
}

async fn chunks(client: &Client, request: &RangeRequest) -> Result<Vec<RangeResponse>, CallError> {
    let mut call = client.open(RANGE_STREAM, &[]).await;
    call.requests
        .send_data(framed(request), true)
        .expect("open");
    let mut chunks = Vec::new();
    while let Some(chunk) = call.next::<RangeStreamResponse>().await? {
        chunks.push(chunk.range_response.expect("a chunk"));
    }
    Ok(chunks)
}

fn merged(chunks: Vec<RangeResponse>) -> RangeResponse {
    let mut response = RangeResponse::default();
    for chunk in chunks {
        assert!(response.header.is_none(), "nothing comes after the header");
        response.kvs.extend(chunk.kvs);
        response.header = chunk.header;
        response.more = chunk.more;
        response.count = chunk.count;
    }
    response
}

#[tokio::test]
async fn merged_chunks_equal_range_response() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    assert_eq!(
        merged(chunks(&client, &all(0)).await.expect("empty"))
            .header
            .expect("a header")
            .revision,
        1
    );

    fill(&client).await;
    let counted = RangeRequest {
        count_only: true,
        ..all(0)
    };
    let keys = RangeRequest {
        keys_only: true,
        ..all(0)
    };

    let past = RangeRequest {
        revision: 50,
        ..all(20)
    };
    let one = RangeRequest {
        key: "k007".into(),
        ..Default::default()
    };

    let none = RangeRequest {
        key: "none".into(),
        ..Default::default()
    };
    for request in [
        all(0),
        all(1),
        all(10),
        all(11),
        all(150),
        all(200),
        all(201),
        all(-1),
        counted,
        keys,
        past,
        one,
        none,
    ] {
        let streamed = chunks(&client, &request).await.expect("streamed");
        let bytes = |chunk: &RangeResponse| -> usize {
            chunk.kvs.iter().map(|pair| pair.value.len()).sum()
        };
        assert!(
            streamed.iter().all(|chunk| bytes(chunk) <= 100 * 1024),
            "chunks are bounded"
        );

        let expected: RangeResponse = client.unary(RANGE, &request).await.expect("read");
        assert_eq!(merged(streamed), expected, "{request:?}");
    }
}

#[tokio::test]
async fn slow_reader_sees_single_revision() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    fill(&client).await;
    let mut call = client.open(RANGE_STREAM, &[]).await;
    call.send(&all(0));

    let first: RangeStreamResponse = call.next().await.expect("open").expect("a chunk");
    assert_eq!(first.range_response.expect("a chunk").kvs.len(), 10);

    // The rest exceeds the client's window. It must not contain these later writes.
    for number in 0..200 {
        let request = PutRequest::new(format!("k{number:03}"), "new");
        client
            .unary::<PutResponse>(PUT, &request)
            .await
            .expect("stored");
    }

    let mut seen = 10;
    let mut end = None;
    while let Some(chunk) = call.next::<RangeStreamResponse>().await.expect("open") {
        let chunk = chunk.range_response.expect("a chunk");
        assert!(chunk.kvs.iter().all(|pair| pair.value.len() == 2048));
        seen += chunk.kvs.len();
        end = chunk.header.map(|header| (header.revision, chunk.count));
    }

    assert_eq!((seen, end), (200, Some((201, 200))));
}

#[tokio::test]
async fn compaction_ends_stream() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    fill(&client).await;
    let mut call = client.open(RANGE_STREAM, &[]).await;
    call.send(&all(0));
    assert!(
        call.next::<RangeStreamResponse>()
            .await
            .expect("open")
            .is_some()
    );

    for _ in 0..2 {
        client
            .unary::<PutResponse>(PUT, &PutRequest::new("k", "v"))
            .await
            .expect("stored");
    }

    let compact = CompactionRequest {
        revision: 203,
        physical: true,
    };
    client
        .unary::<CompactionResponse>("/etcdserverpb.KV/Compact", &compact)
        .await
        .expect("compacted");

    let error = loop {
        match call.next::<RangeStreamResponse>().await {
            Ok(chunk) => assert!(chunk.is_some(), "the stream ended without an error"),
            Err(error) => break error,
        }
    };
    assert_eq!(
        (error.code, &*error.message),
        (11, "etcdserver: mvcc: required revision has been compacted")
    );
}

#[tokio::test]
async fn permission_change_ends_stream() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    fill(&client).await;
    let auth = async |method: &str, request: &[u8], token: &str| {
        let path = format!("/etcdserverpb.Auth/{method}");
        let metadata = [("token", token.as_bytes())];
        let mut call = client.open(&path, &metadata).await;
        call.requests
            .send_data(request.to_vec().into(), true)
            .expect("open");
        call.next::<AuthenticateResponse>().await.expect(method)
    };

    let root = framed(&AuthUserAddRequest {
        name: "root".into(),
        password: "secret".into(),
        ..Default::default()
    });
    auth("UserAdd", &root, "").await;

    let grant = framed(&AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    });
    auth("UserGrantRole", &grant, "").await;
    auth("AuthEnable", &framed(&AuthEnableRequest {}), "").await;

    let log_in = framed(&AuthenticateRequest {
        name: "root".into(),
        password: "secret".into(),
    });
    let token = auth("Authenticate", &log_in, "")
        .await
        .expect("a token")
        .token;
    let mut call = client
        .open(RANGE_STREAM, &[("token", token.as_bytes())])
        .await;
    call.send(&all(0));

    let first = call.next::<RangeStreamResponse>().await;
    assert!(first.expect("open").is_some());
    let role = framed(&AuthRoleAddRequest { name: "new".into() });
    auth("RoleAdd", &role, &token).await;

    let error = loop {
        match call.next::<RangeStreamResponse>().await {
            Ok(chunk) => assert!(chunk.is_some(), "the stream ended without an error"),
            Err(error) => break error,
        }
    };
    assert_eq!(error.message, "etcdserver: revision of auth store is old");
}

#[tokio::test]
async fn rejects_unsupported_requests() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    for (request, code, text) in [
        (
            RangeRequest::default(),
            3,
            "etcdserver: key is not provided",
        ),
        (
            RangeRequest {
                sort_order: 9,
                ..all(0)
            },
            3,
            "etcdserver: invalid sort option",
        ),
        (
            RangeRequest {
                sort_order: 2,
                ..all(0)
            },
            12,
            "RangeStream does not support custom sort orders",
        ),
        (
            RangeRequest {
                min_create_revision: 1,
                ..all(0)
            },
            12,
            "RangeStream does not support revision filters",
        ),
        (
            RangeRequest {
                revision: 99,
                ..all(0)
            },
            11,
            "etcdserver: mvcc: required revision is a future revision",
        ),
    ] {
        let error = chunks(&client, &request).await.expect_err("rejected");
        assert_eq!((error.code, &*error.message), (code, text));
    }
}

#[tokio::test]
async fn paused_streams_do_not_delay_another() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    fill(&client).await;
    let mut paused = Vec::new();

    for _ in 0..100 {
        let mut call = Client::connect(&server).await.open(RANGE_STREAM, &[]).await;
        call.send(&all(0));
        let first = timeout(Duration::from_secs(30), call.next::<RangeStreamResponse>()).await;
        assert!(first.expect("served").expect("open").is_some());
        paused.push(call);
    }
}

#[tokio::test]
async fn stopping_listener_completes_the_stream() {
    let mut server = start_with_long_drain().await;
    let client = Client::connect(&server).await;
    fill(&client).await;
    let mut call = client.open(RANGE_STREAM, &[]).await;
    call.send(&all(0));
    call.next::<RangeStreamResponse>().await.expect("open");
    let mut watch = Client::connect(&server)
        .await
        .open("/etcdserverpb.Watch/Watch", &[])
        .await;
    watch.status().await;

    let stopped = tokio::task::spawn_blocking(move || server.stop_listener());
    // The end of an infinite stream shows that the listener no longer waits for such calls.
    assert!(watch.next::<()>().await.is_err());

    let mut count = 0;
    while let Some(chunk) = call.next::<RangeStreamResponse>().await.expect("open") {
        count = chunk.range_response.expect("a chunk").count;
    }
    assert_eq!(count, 200);
    stopped.await.expect("stops");
}
