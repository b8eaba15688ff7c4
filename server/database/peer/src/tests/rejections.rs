//! Tests of rejected connections.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::Duration;

use futures_util::stream;
use kvorum_core::MemberId;
use kvorum_core::replica::{PeerBuild, PeerChannel};
use kvorum_proto::kvorumpb::{
    HandshakeRejection as Reason, HandshakeRequest, PeerMembersRequest, PeerReplaceRequest,
    PeerRequest, peer_request::Request as RequestBody, peer_response::Response as ResponseBody,
};
use prost::Message as _;
use tokio::net::TcpStream;
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::super::connection::{rejection, start_http};
use super::super::{LocalMember, PeerEvent, PeerRequestError, own_build};
use super::harness::{TestMember, TestMemberConfig, eventually};

/// Calls `to` as `from` with a changed handshake.
fn rejected(
    from: &TestMember,
    to: &TestMember,
    change: impl FnOnce(&mut HandshakeRequest),
) -> Option<Reason> {
    let mut hello = from.peers.state.hello(Some(MemberId(to.id)));
    change(&mut hello);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let called = runtime.block_on(async {
        let socket = TcpStream::connect(to.address).await.expect("listening");
        let (mut client, _connection) = start_http(Box::new(socket)).await.expect("HTTP/2");
        let mut request = Request::new(stream::pending());
        let hello = MetadataValue::from_bytes(&hello.encode_to_vec());
        let metadata = request.metadata_mut();
        metadata.insert_bin("kvorum-handshake-bin", hello);
        client.control(request).await
    });
    called.err().map(|status| rejection(&status))
}

#[test]
fn rejects_invalid_handshakes() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    two.set_members_and_removed(&[(2, two.url())], &[9]);
    type Change = fn(&mut HandshakeRequest);

    let cases: [(Change, Option<Reason>); 8] = [
        (|_| (), None),
        (|h| h.cluster_id = 8, Some(Reason::WrongCluster)),
        (|h| h.to = 3, Some(Reason::WrongMember)),
        (|h| h.from = 9, Some(Reason::Removed)),
        (|h| h.from = 2, Some(Reason::Self_)),
        (|h| h.protocol_min = u32::MAX, Some(Reason::Protocol)),
        (|h| *h = HandshakeRequest::default(), Some(Reason::Protocol)),
        (|h| h.from = 0, Some(Reason::Malformed)),
    ];
    for (change, reason) in cases {
        assert_eq!(rejected(&one, &two, change), reason);
    }
}

#[test]
fn peer_that_has_stopped_is_not_reported_as_outdated() {
    let one = TestMemberConfig::new(1).start();
    one.set_members(&[(2, "http://127.0.0.1:1".to_owned())]);
    let peer = one.peers.state.peer(MemberId(2)).expect("a member");

    peer.status.lock().build = Some(PeerBuild {
        version: "3.6.0+kvorum.0.4.0".to_owned(),
        ..own_build()
    });

    eventually("no build", || peer.status.lock().build.is_none());
}

#[test]
fn rejects_member_of_other_cluster() {
    let one = TestMemberConfig::new(1).start();
    let mut other = TestMemberConfig::new(2);
    other.cluster = 8;
    let other = other.start();
    one.set_members(&[(2, other.url())]);
    other.set_members(&[(1, one.url())]);
    one.send(2, PeerChannel::Control, 1, 10);
    one.wait_unreachable(2);
    std::thread::sleep(Duration::from_millis(300));
    assert!(!one.is_connected(2) && !other.is_connected(1));
    assert!(other.take_events().is_empty());
}

#[test]
fn detects_swapped_addresses() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).without_reported_url().start();
    let three = TestMemberConfig::new(3).without_reported_url().start();
    one.set_members(&[(2, three.url()), (3, two.url())]);
    std::thread::sleep(Duration::from_millis(300));
    assert!(!one.is_connected(2) && !one.is_connected(3));

    one.set_members(&[(2, two.url()), (3, three.url())]);
    eventually("both are found", || {
        one.is_connected(2) && one.is_connected(3)
    });
}

#[test]
fn removed_member_is_notified_on_every_dial() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    let removed = |event| matches!(event, PeerEvent::Removed { by } if by.0 == 1).then_some(());
    one.set_members(&[(1, one.url()), (2, two.url())]);
    two.set_members(&[(1, one.url()), (2, two.url())]);
    two.wait_connected(1);
    one.wait_connected(2);
    one.set_members_and_removed(&[(1, one.url())], &[2]);
    two.wait("reported on the open connection", removed);
    two.take_events();
    two.wait("reported on the next dial", removed);
    one.send(2, PeerChannel::Append, 1, 10);
    one.wait_unreachable(2);
}

#[test]
fn member_that_awaits_its_replacement_does_not_call_back() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    let identity = two.peers.state.identity().expect("it has started");
    two.peers.set_local_member(LocalMember {
        is_awaiting_replacement: true,
        ..LocalMember::request_only(identity)
    });

    let to_successor = rejected(&one, &two, |hello| hello.to = 3);

    assert_eq!(to_successor, Some(Reason::WrongMember));
    assert!(two.peers.state.peer(MemberId(1)).is_none());
}

#[test]
fn starting_member_accepts_calls_only_once_initialized() {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let again = socket.try_clone().expect("a file descriptor");
    let (starting, address) = TestMemberConfig::new(2).open(socket);
    let one = TestMemberConfig::new(1).start();
    let url = format!("http://{address}");
    one.set_members(&[(2, url.clone())]);

    let request = || PeerRequest {
        request: Some(RequestBody::Members(PeerMembersRequest {})),
    };
    let result = one.peers.request_blocking(
        std::slice::from_ref(&url),
        request(),
        Duration::from_millis(500),
    );
    match result {
        Err(PeerRequestError::Unreachable(reason)) => {
            assert!(reason.ends_with("is still starting"), "{reason}");
        }
        other => panic!("{other:?}"),
    }

    assert!(!one.is_connected(2));
    drop(starting);
    let _two = TestMemberConfig::new(2).start_at(again);
    one.wait_connected(2);

    let result = one
        .peers
        .request_blocking(&[url], request(), Duration::from_secs(10));
    match result {
        Ok(ResponseBody::Members(members)) => assert_eq!(members.member_id, 2),
        other => panic!("{other:?}"),
    }
}

#[test]
fn host_without_cluster_can_list_members() {
    let one = TestMemberConfig::new(1).start();
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let outsider = TestMemberConfig::new(0);
    let cluster = outsider.cluster;
    let (outsider, _) = outsider.open(socket);
    let request = PeerRequest {
        request: Some(RequestBody::Members(PeerMembersRequest {})),
    };
    let dead = "http://127.0.0.1:1".to_owned();
    let result = outsider.request_blocking(&[one.url(), dead], request, Duration::from_secs(10));
    assert!(matches!(result, Ok(ResponseBody::Members(m)) if m.cluster_id == cluster));

    let none = outsider.request_blocking(&[], PeerRequest::default(), Duration::from_millis(1));
    assert!(matches!(none, Err(PeerRequestError::Unreachable(_))));
    outsider.set_members(&[], &BTreeSet::new());
}

#[test]
fn bounds_request_size_and_log_volume() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    let large = PeerReplaceRequest {
        name: "n".repeat(2 << 20),
        ..PeerReplaceRequest::default()
    };
    let request = Some(RequestBody::Replace(large));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = runtime.expect("a runtime").block_on(async {
        let socket = TcpStream::connect(one.address).await.expect("listening");
        let (mut client, _connection) = start_http(Box::new(socket)).await.expect("HTTP/2");
        client.request(PeerRequest { request }).await
    });
    assert_eq!(
        result.expect_err("too large").code(),
        tonic::Code::OutOfRange
    );

    let logged = (0..1000).filter(|number| two.peers.should_log(number.to_string()));
    assert_eq!(logged.count(), 64);
}

#[test]
fn plaintext_peers_require_allow_plaintext() {
    let one = TestMemberConfig::new(1).start();
    let strict = super::super::Peers::start(super::super::PeerOptions::default()).expect("starts");
    let result = strict.request_blocking(
        &[one.url()],
        PeerRequest::default(),
        Duration::from_millis(1),
    );
    match result {
        Err(PeerRequestError::Unreachable(reason)) => {
            assert!(reason.contains("peer-allow-plaintext"), "{reason}");
        }
        other => panic!("{other:?}"),
    }
}
