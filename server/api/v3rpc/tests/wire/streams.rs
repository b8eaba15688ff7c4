//! Watch and keep-alive: order, flow control, and the end of streams.

use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    PutRequest, PutResponse, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use kvorum_proto::healthpb::{HealthCheckRequest, HealthCheckResponse};
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

use crate::client::{Call, Client};
use crate::test_server::{start_server, start_with_long_drain};
use crate::unary::PUT;

pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";

pub(crate) fn create(key: &'static str, start_revision: i64) -> WatchRequest {
    let request = WatchCreateRequest {
        key: Bytes::from_static(key.as_bytes()),
        start_revision,
        ..Default::default()
    };
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(request)),
    }
}

fn cancel(watch_id: i64) -> WatchRequest {
    let request = WatchCancelRequest { watch_id };
    WatchRequest {
        request_union: Some(RequestUnion::CancelRequest(request)),
    }
}

async fn next(call: &mut Call) -> WatchResponse {
    call.next().await.expect("no failure").expect("not the end")
}

#[tokio::test]
async fn watch_receives_puts_until_canceled() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let mut call = client.open(WATCH, &[("hasleader", b"true")]).await;
    call.send(&create("k", 0));

    let created = next(&mut call).await;
    assert_eq!((created.created, created.watch_id), (true, 0));
    assert_eq!(created.header.expect("a header").revision, 1);

    client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", "v"))
        .await
        .expect("stored");

    let seen = next(&mut call).await;
    assert_eq!(seen.header.expect("a header").revision, 2);
    assert_eq!(seen.events[0].kv.as_ref().expect("a pair").value, "v");

    call.send(&cancel(0));
    let canceled = next(&mut call).await;
    assert_eq!((canceled.canceled, canceled.watch_id), (true, 0));
}

#[tokio::test]
async fn half_closed_watch_continues() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let mut call = client.open(WATCH, &[]).await;
    call.send(&create("k", 0));
    call.requests.send_data(Bytes::new(), true).expect("open");
    assert!(next(&mut call).await.created);

    client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", "v"))
        .await
        .expect("stored");
    assert_eq!(next(&mut call).await.events.len(), 1);
}

#[tokio::test]
async fn slow_watcher_receives_all_events_in_order() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let mut call = client.open(WATCH, &[]).await;
    call.send(&create("k", 0));
    assert!(next(&mut call).await.created);

    // Several times the reader's window of 256 KiB.
    for number in 0..300_u32 {
        let mut value = vec![b'x'; 10_000];
        value.splice(..4, number.to_be_bytes());
        client
            .unary::<PutResponse>(PUT, &PutRequest::new("k", value))
            .await
            .expect("stored");
    }

    let mut expected = 0_u32;
    while expected < 300 {
        for event in next(&mut call).await.events {
            let pair = event.kv.expect("a pair");
            assert_eq!(pair.value[..4], expected.to_be_bytes());
            assert_eq!(pair.mod_revision, i64::from(expected) + 2);
            expected += 1;
        }
    }
}

#[tokio::test]
async fn malformed_watch_request_ends_only_its_stream() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let mut call = client.open(WATCH, &[]).await;
    call.requests
        .send_data(Bytes::from_static(b"\0\0\0\0\x02\xff\xff"), false)
        .expect("open");
    assert_eq!(
        call.next::<WatchResponse>()
            .await
            .expect_err("malformed")
            .code,
        13
    );

    client
        .unary::<PutResponse>(PUT, &PutRequest::new("k", "v"))
        .await
        .expect("still served");
}

#[tokio::test]
async fn stream_ends_at_deadline() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let mut call = client.open(WATCH, &[("grpc-timeout", b"1m")]).await;
    let error = call.next::<WatchResponse>().await.expect_err("too late");
    assert_eq!(
        (error.code, &*error.message),
        (4, "context deadline exceeded")
    );
}

#[tokio::test]
async fn keep_alive_responses_are_ordered() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let granted: LeaseGrantResponse = client
        .unary(
            "/etcdserverpb.Lease/LeaseGrant",
            &LeaseGrantRequest { ttl: 60, id: 7 },
        )
        .await
        .expect("granted");
    assert_eq!((granted.id, granted.ttl), (7, 60));

    let mut call = client.open("/etcdserverpb.Lease/LeaseKeepAlive", &[]).await;
    for id in [7, 8, 7] {
        call.send(&LeaseKeepAliveRequest { id });
    }

    call.requests.send_data(Bytes::new(), true).expect("open");
    let mut responses = Vec::new();
    while let Some(response) = call
        .next::<LeaseKeepAliveResponse>()
        .await
        .expect("no failure")
    {
        assert!(response.header.is_some_and(|header| header.member_id != 0));
        responses.push((response.id, response.ttl));
    }

    assert_eq!(responses, [(7, 60), (8, 0), (7, 60)]);
}

#[tokio::test]
async fn health_check_and_watch() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let known: HealthCheckResponse = client
        .unary(
            "/grpc.health.v1.Health/Check",
            &HealthCheckRequest::default(),
        )
        .await
        .expect("known");
    assert_eq!(known.status, 1);

    let other = HealthCheckRequest {
        service: "other".to_owned(),
    };
    let unknown = client
        .unary::<HealthCheckResponse>("/grpc.health.v1.Health/Check", &other)
        .await;
    assert_eq!(unknown.expect_err("unknown").code, 5);

    let mut call = client.open("/grpc.health.v1.Health/Watch", &[]).await;
    call.send(&other);
    let state: HealthCheckResponse = call.next().await.expect("open").expect("a state");
    assert_eq!(state.status, 3);
}

#[tokio::test]
async fn shutdown_drains_unary_calls_and_drops_streams() {
    let mut server = start_with_long_drain().await;
    let client = Client::connect(&server).await;
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("k", 0));
    assert!(next(&mut watch).await.created);

    let mut call = client.open(PUT, &[]).await;
    // The response to a later call proves that the server has read the headers of this one.
    client
        .unary::<PutResponse>(PUT, &PutRequest::new("other", "v"))
        .await
        .expect("stored");

    let address = server.address;
    let stopping = std::thread::spawn(move || {
        server.stop_listener();
        server
    });
    while tokio::net::TcpStream::connect(address).await.is_ok() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    call.send(&PutRequest::new("k", "v"));
    let response: PutResponse = call.next().await.expect("served").expect("a response");
    assert!(response.header.is_some());

    // The event of the put may arrive before the connection ends.
    let error = loop {
        match watch.next::<WatchResponse>().await {
            Ok(response) => assert!(response.is_some(), "the stream has no orderly end"),
            Err(error) => break error,
        }
    };
    assert_eq!(
        error.code,
        u8::MAX,
        "no status, so that clients resume: {error:?}"
    );
    stopping.join().expect("no panic");
}

/// grpcurl and other tools discover the API through this service.
#[tokio::test]
async fn reflection_describes_services() {
    let server = start_server().await;
    let client = Client::connect(&server).await;
    let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let mut call = client.open(path, &[]).await;
    let mut query = async |request| {
        call.send(&ServerReflectionRequest {
            host: String::new(),
            message_request: Some(request),
        });
        let response: Option<ServerReflectionResponse> = call.next().await.expect("open");
        response.and_then(|response| response.message_response)
    };
    let services = match query(MessageRequest::ListServices(String::new())).await {
        Some(MessageResponse::ListServicesResponse(list)) => list.service,
        other => panic!("{other:?}"),
    };
    assert!(
        services
            .iter()
            .any(|service| service.name == "etcdserverpb.KV")
    );

    let symbol = MessageRequest::FileContainingSymbol("etcdserverpb.RangeRequest".into());
    let described = query(symbol).await;
    assert!(matches!(
        described,
        Some(MessageResponse::FileDescriptorResponse(_))
    ));
}
