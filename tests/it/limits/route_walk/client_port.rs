//! Walks the route table of etcd's API, with gRPC and with JSON. It has a row for each of `METHODS`.

use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use futures_util::future::join_all;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use kvorum_proto::descriptor::FILE_DESCRIPTOR_SET;
use kvorum_proto::{METHODS, Method};
use kvorum_tests::tls::{Files, PresentedCertificates};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::site::MeasuredMember;
use super::stores::{FOLDER, Filled, Store};

/// All callers wait for each other's requests.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Time without a response after which a stream counts as read.
const IDLE: Duration = Duration::from_secs(1);
/// Methods with these words remove what the others work on, so they come last, in this order.
const DESTRUCTIVE: [&str; 3] = ["Delete", "Revoke", "Disable"];
const OPERATIONS_PER_LIST: usize = 4;

/// Builds a request that selects as much of the store as it can, from the names of its fields.
fn request(descriptor: &MessageDescriptor, filled: &Filled) -> DynamicMessage {
    let bytes = |text: &str| Value::Bytes(Bytes::copy_from_slice(text.as_bytes()));
    let folder = FOLDER.trim_end_matches('/');
    let is_lock = descriptor.get_field_by_name("lease").is_some();

    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let oneof = field.containing_oneof();
        if oneof.is_some_and(|oneof| oneof.fields().next().as_ref() != Some(&field)) {
            continue;
        }

        let value = match (field.name(), field.kind()) {
            ("key", Kind::Bytes) => bytes(FOLDER),
            ("range_end", Kind::Bytes) => bytes(&format!("{folder}0")),
            // A lock with the name of the folder would wait for all its keys.
            ("name", Kind::Bytes) if is_lock => bytes(&filled.key),
            ("name", Kind::Bytes) => bytes(folder),
            ("ID" | "lease", Kind::Int64) => Value::I64(filled.lease),
            ("start_revision", Kind::Int64) => Value::I64(1),
            ("prev_kv" | "keys", Kind::Bool) => Value::Bool(true),
            (_, Kind::Message(inner)) if !field.is_map() => Value::Message(request(&inner, filled)),
            _ => continue,
        };
        if field.is_list() {
            message.set_field(&field, Value::List(vec![value; OPERATIONS_PER_LIST]));
        } else {
            message.set_field(&field, value);
        }
    }
    message
}

/// One way to call a method.
struct Encoded {
    path: String,
    content_type: &'static str,
    body: Bytes,
}

fn encodings(method: &Method, message: &DynamicMessage) -> Vec<Encoded> {
    let mut framed = vec![0];
    framed.put_u32(u32::try_from(message.encoded_len()).expect("it is short"));
    message.encode(&mut framed).expect("a vector grows");

    let grpc = Encoded {
        path: method.path(),
        content_type: "application/grpc",
        body: framed.into(),
    };
    let json = kvorum_v3rpc::gateway::json_path(method).map(|path| Encoded {
        path: path.to_owned(),
        content_type: "application/json",
        body: serde_json::to_vec(message).expect("it is valid").into(),
    });
    [grpc].into_iter().chain(json).collect()
}

async fn connect(site: &MeasuredMember, files: &Files) -> SendRequest<Bytes> {
    let address = site.member.address();
    let socket = TcpStream::connect(address).await.expect("it listens");
    let tls = TlsConnector::from(files.load_config(&PresentedCertificates::default()));
    let socket = tls.connect(address.ip().into(), socket).await;

    // Streams that are not read must not fill the window of the connection.
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(1 << 30);
    let handshake = builder.handshake(socket.expect("it is trusted")).await;
    let (sender, connection) = handshake.expect("it speaks HTTP/2");
    tokio::spawn(connection);
    sender
}

/// Call that stays open until it is dropped.
struct OpenCall {
    is_served: bool,
    _streams: (SendStream<Bytes>, Option<RecvStream>),
}

async fn call(
    sender: &SendRequest<Bytes>,
    method: &Method,
    encoded: &Encoded,
    reads: bool,
) -> OpenCall {
    let head = http::Request::post(format!("https://localhost{}", encoded.path))
        .header("content-type", encoded.content_type)
        .body(());
    let mut sender = sender.clone().ready().await.expect("it is open");
    let sent = sender.send_request(head.expect("it is valid"), false);
    let (response, mut requests) = sent.expect("it is open");
    // The member may have rejected the call already.
    let _ = requests.send_data(encoded.body.clone(), !method.client_streaming);

    let limit = if method.server_streaming {
        IDLE
    } else {
        TIMEOUT
    };
    let response = timeout(limit, response).await;
    assert!(
        response.is_ok() || method.server_streaming,
        "{} hangs",
        encoded.path
    );

    let response = response.ok().and_then(Result::ok);
    let is_served = response.as_ref().is_some_and(|response| {
        response.status().is_success() && !response.headers().contains_key("grpc-status")
    });
    let mut responses = response.map(http::Response::into_body);
    if let Some(body) = responses.as_mut().filter(|_| reads) {
        while let Ok(Some(Ok(data))) = timeout(limit, body.data()).await {
            let _ = body.flow_control().release_capacity(data.len());
        }
    }

    OpenCall {
        is_served,
        _streams: (requests, responses),
    }
}

async fn walk(store: Store) {
    let site = MeasuredMember::start(store).await;
    let senders = [
        connect(&site, &site.root).await,
        connect(&site, &site.application).await,
    ];
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("it is valid");

    let mut methods = Vec::from_iter(METHODS);
    methods.sort_by_key(|method| {
        DESTRUCTIVE
            .iter()
            .position(|word| method.name.contains(word))
    });

    let mut served = Vec::new();
    let mut watchers = Vec::new();
    for method in methods {
        let service = pool
            .get_service_by_name(method.service)
            .expect("it is known");
        let descriptor = service.methods().find(|each| each.name() == method.name);
        let message = request(&descriptor.expect("it is known").input(), &site.filled);
        let encodings = encodings(method, &message);

        // Every second stream is never read.
        let mut calls = Vec::new();
        for sender in &senders {
            for encoded in &encodings {
                let reads = [true, !method.server_streaming];
                calls.extend(reads.map(|reads| call(sender, method, encoded, reads)));
            }
        }

        let label = format!("{store:?}, {}", method.path());
        let calls = site.measure(&label, join_all(calls)).await;
        if calls.iter().any(|call| call.is_served) {
            served.push(method.name);
        }
        if method.client_streaming {
            // These stay, unread, and see the deletes.
            watchers.extend(calls);
        }
    }

    site.assert_peak();
    for name in [
        "Range",
        "Put",
        "Watch",
        "LeaseTimeToLive",
        "Snapshot",
        "Lock",
    ] {
        assert!(served.contains(&name), "{name} is not among {served:?}");
    }
}

walks! {
    #[ignore = "slow tier"]
    rpcs_are_charged_beside_many_keys: ManyKeys,
    #[ignore = "slow tier"]
    rpcs_are_charged_beside_long_keys: LongKeys,
    #[ignore = "slow tier: long"]
    rpcs_are_charged_beside_large_values: LargeValues,
    #[ignore = "slow tier"]
    rpcs_are_charged_beside_locks: Locks,
    #[ignore = "slow tier"]
    rpcs_are_charged_beside_watchers: Watchers,
    #[ignore = "slow tier"]
    rpcs_are_charged_after_a_huge_delete: HugeDelete,
}
