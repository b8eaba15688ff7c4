//! Unary calls.

use bytes::Bytes;
use kvorum_proto::etcdserverpb::{
    DefragmentRequest, DefragmentResponse, MemberListRequest, MemberListResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, StatusRequest, StatusResponse, TxnRequest,
    TxnResponse,
};

use crate::{
    client::{CallError, Client, framed},
    test_server::start_server,
};

pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";

pub(crate) fn get(key: &str) -> RangeRequest {
    RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

fn call_error(code: u8, message: &str) -> CallError {
    CallError {
        code,
        message: message.to_owned(),
    }
}

#[tokio::test]
async fn put_is_read_back_with_full_headers() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let response: PutResponse = client
        .unary(PUT, &PutRequest::new("k", "v"))
        .await
        .expect("stored");
    let written = response.header.expect("a header");
    assert_eq!(written.revision, 2);

    let response: RangeResponse = client.unary(RANGE, &get("k")).await.expect("found");
    let read = response.header.expect("a header");
    assert_eq!(
        (read.cluster_id, read.member_id),
        (written.cluster_id, written.member_id)
    );
    assert_eq!(
        (read.revision, read.raft_term > 0, read.member_id != 0),
        (2, true, true)
    );
    assert_eq!((response.count, response.more), (1, false));

    assert_eq!(
        (&response.kvs[0].key[..], &response.kvs[0].value[..]),
        (&b"k"[..], &b"v"[..])
    );
}

#[tokio::test]
async fn headers_depend_on_service() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let members: MemberListResponse = client
        .unary(
            "/etcdserverpb.Cluster/MemberList",
            &MemberListRequest { linearizable: true },
        )
        .await
        .expect("listed");
    let header = members.header.expect("a header");
    assert_eq!(header.revision, 0);
    assert_eq!(members.members[0].id, header.member_id);

    let defragmented: DefragmentResponse = client
        .unary(
            "/etcdserverpb.Maintenance/Defragment",
            &DefragmentRequest {},
        )
        .await
        .expect("nothing to do");
    assert_eq!(defragmented.header, None);

    let status: StatusResponse = client
        .unary("/etcdserverpb.Maintenance/Status", &StatusRequest {})
        .await
        .expect("local");
    assert_eq!(status.header.expect("a header").revision, 1);
    assert_eq!(status.leader, header.member_id);
    assert!(status.version.starts_with("3.6."), "{}", status.version);
    assert_eq!(status.errors, Vec::<String>::new());
}

#[tokio::test]
async fn errors_have_etcd_code_and_text() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let no_key = client
        .unary::<PutResponse>(PUT, &PutRequest::new("", "v"))
        .await;
    assert_eq!(
        no_key,
        Err(call_error(3, "etcdserver: key is not provided"))
    );

    let future = RangeRequest {
        revision: 100,
        ..get("k")
    };
    assert_eq!(
        client.unary::<RangeResponse>(RANGE, &future).await,
        Err(call_error(
            11,
            "etcdserver: mvcc: required revision is a future revision"
        ))
    );

    let unknown_method = client
        .unary::<TxnResponse>("/etcdserverpb.KV/Nope", &TxnRequest::default())
        .await;
    assert_eq!(
        unknown_method,
        Err(call_error(
            12,
            "unknown method Nope for service etcdserverpb.KV"
        ))
    );

    let nameless = client
        .raw::<PutResponse>(
            "/etcdserverpb.Auth/UserAdd",
            Bytes::from_static(&[0; 5]),
            &[],
        )
        .await;

    let no_name = call_error(3, "etcdserver: user name is empty");
    assert_eq!(nameless, Err(no_name));
    let auth = client.raw::<PutResponse>(
        "/etcdserverpb.Auth/Authenticate",
        Bytes::from_static(&[0; 5]),
        &[],
    );
    assert_eq!(
        auth.await,
        Err(call_error(9, "etcdserver: authentication is not enabled"))
    );
}

#[tokio::test]
async fn malformed_messages_keep_connection_open() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    for (bytes, code, text) in [
        (&b""[..], 2, "EOF"),
        (b"\0\0\0", 2, "EOF"),
        (b"\0\0\0\0\x05ab", 2, "unexpected EOF"),
        (
            b"\x01\0\0\0\0",
            13,
            "grpc: compressed flag set with identity or empty encoding",
        ),
        (
            b"\x09\0\0\0\0",
            13,
            "grpc: received unexpected payload format 9",
        ),
        (
            b"\0\0\0\0\x02\xff\xff",
            13,
            "grpc: error unmarshalling request: unexpected EOF",
        ),
        (
            b"\x01\x7f\xff\xff\xff",
            8,
            "grpc: received message larger than max (2147483647 vs. 589824)",
        ),
        (
            b"\0\xff\xff\xff\xff",
            8,
            "grpc: received message larger than max (4294967295 vs. 589824)",
        ),
    ] {
        let outcome = client
            .raw::<PutResponse>(PUT, Bytes::from_static(bytes), &[])
            .await;
        assert_eq!(outcome, Err(call_error(code, text)), "{bytes:?}");
    }

    client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", "v"))
        .await
        .expect("still served");
}

#[tokio::test]
async fn enforces_message_size_limit() {
    let server = start_server().await;
    let client = Client::connect(&server).await;

    // The listener of these tests allows requests of 64 KiB and messages that are 512 KiB larger.
    let message_bytes_max = 64 * 1024 + 512 * 1024;
    let large = PutRequest::new("k", vec![0; message_bytes_max]);
    let bytes = framed(&large).len() - 5;
    assert_eq!(
        client.unary::<PutResponse>(PUT, &large).await,
        Err(call_error(
            8,
            &format!("grpc: received message larger than max ({bytes} vs. {message_bytes_max})")
        ))
    );

    // The member of these tests has etcd's own limit, above what is sent here.
    client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", vec![0; 500_000]))
        .await
        .expect("below the limit");
    let read: RangeResponse = client.unary(RANGE, &get("k")).await.expect("found");
    assert_eq!(read.kvs[0].value.len(), 500_000);
}

#[tokio::test]
async fn honors_request_metadata() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let range = framed(&get("k"));
    client
        .raw::<RangeResponse>(RANGE, range.clone(), &[("hasleader", b"true")])
        .await
        .expect("there is a leader");
    assert_eq!(
        client
            .raw::<RangeResponse>(RANGE, range.clone(), &[("client-api-version", b"\xff")])
            .await,
        Err(call_error(3, "etcdserver: invalid client api version"))
    );

    let result = client
        .raw::<RangeResponse>(RANGE, range, &[("grpc-timeout", b"soon")])
        .await;
    assert_eq!(result.expect_err("malformed").code, 13);
}

#[tokio::test]
async fn multiplexes_concurrent_calls() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let calls: Vec<_> = (0..500)
        .map(|number| {
            let client = client.clone();
            tokio::spawn(async move {
                let key = format!("key-{number}");
                client
                    .unary::<PutResponse>(PUT, &PutRequest::new(&key, vec![b'x'; number]))
                    .await
                    .expect("stored");
                let read: RangeResponse = client.unary(RANGE, &get(&key)).await.expect("found");
                assert_eq!(read.kvs[0].key, key.as_bytes());
                assert_eq!(read.kvs[0].value.len(), number);
            })
        })
        .collect();
    for call in calls {
        call.await.expect("a response");
    }

    let all = RangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        ..Default::default()
    };
    let read: RangeResponse = client.unary(RANGE, &all).await.expect("one large response");
    assert_eq!((read.count, read.kvs.len()), (500, 500));
}
