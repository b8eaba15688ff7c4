//! Tests of rejected connections, whose reason both sides know.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::Duration;

use futures_util::stream;
use kvorum_core::MemberId;
use kvorum_core::replica::PeerChannel;
use kvorum_proto::kvorumpb::{
    HandshakeRejection as Reason, HandshakeRequest, PeerMembersRequest, PeerReplaceRequest,
    PeerRequest, peer_request::Ask, peer_response::Told,
};
use prost::Message as _;
use tokio::net::TcpStream;
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::super::connection::{rejection, start_http};
use super::super::{AskError, PeerEvent};
use super::rig::{TestMember, TestMemberConfig, eventually};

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
fn each_wrong_handshake_is_rejected_with_its_reason() {
    let one = TestMemberConfig::of(1).live();
    let two = TestMemberConfig::of(2).live();
    two.knows_and_removed(&[(2, two.url())], &[9]);
    type Change = fn(&mut HandshakeRequest);

    let cases: [(Change, Option<Reason>); 8] = [
        (|_| (), None),
        (|h| h.cluster_id = 8, Some(Reason::WrongCluster)),
        (|h| h.to = 3, Some(Reason::WrongMember)),
        (|h| h.from = 9, Some(Reason::Removed)),
        (|h| h.from = 2, Some(Reason::Self_)),
        (|h| h.protocol_min = 4, Some(Reason::Protocol)),
        (|h| *h = HandshakeRequest::default(), Some(Reason::Protocol)),
        (|h| h.from = 0, Some(Reason::Malformed)),
    ];
    for (change, reason) in cases {
        assert_eq!(rejected(&one, &two, change), reason);
    }
}

#[test]
fn a_member_of_another_cluster_never_gets_through() {
    let one = TestMemberConfig::of(1).live();
    let mut other = TestMemberConfig::of(2);
    other.cluster = 8;
    let other = other.live();
    one.knows(&[(2, other.url())]);
    other.knows(&[(1, one.url())]);
    one.send(2, PeerChannel::Control, 1, 10);
    one.wait_unreachable(2);
    std::thread::sleep(Duration::from_millis(300));
    assert!(!one.is_connected(2) && !other.is_connected(1));
    assert!(other.told().is_empty());
}

#[test]
fn a_swapped_address_is_noticed() {
    let one = TestMemberConfig::of(1).live();
    let two = TestMemberConfig::of(2).live();
    let three = TestMemberConfig::of(3).live();
    one.knows(&[(2, three.url()), (3, two.url())]);
    std::thread::sleep(Duration::from_millis(300));
    assert!(!one.is_connected(2) && !one.is_connected(3));

    one.knows(&[(2, two.url()), (3, three.url())]);
    eventually("both are found", || {
        one.is_connected(2) && one.is_connected(3)
    });
}

#[test]
fn a_removed_member_learns_it_at_once_and_at_every_dial() {
    let one = TestMemberConfig::of(1).live();
    let two = TestMemberConfig::of(2).live();
    let removed = |event| matches!(event, PeerEvent::Removed { by } if by.0 == 1).then_some(());
    one.knows(&[(1, one.url()), (2, two.url())]);
    two.knows(&[(1, one.url()), (2, two.url())]);
    two.wait_connected(1);
    one.wait_connected(2);
    one.knows_and_removed(&[(1, one.url())], &[2]);
    two.wait("the open connection says it", removed);
    two.told();
    two.wait("the next dial says it", removed);
    one.send(2, PeerChannel::Append, 1, 10);
    one.wait_unreachable(2);
}

#[test]
fn a_starting_member_lets_nobody_in_and_is_found_once_it_knows_itself() {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let again = socket.try_clone().expect("a file descriptor");
    let (starting, address) = TestMemberConfig::of(2).open(socket);
    let one = TestMemberConfig::of(1).live();
    let url = format!("http://{address}");
    one.knows(&[(2, url.clone())]);

    let request = || PeerRequest {
        ask: Some(Ask::Members(PeerMembersRequest {})),
    };
    let asked = one.peers.ask(
        std::slice::from_ref(&url),
        request(),
        Duration::from_millis(500),
    );
    match asked {
        Err(AskError::Unreachable(reason)) => {
            assert!(reason.ends_with("is still starting"), "{reason}");
        }
        other => panic!("{other:?}"),
    }

    assert!(!one.is_connected(2));
    drop(starting);
    let _two = TestMemberConfig::of(2).live_at(again);
    one.wait_connected(2);

    let asked = one.peers.ask(&[url], request(), Duration::from_secs(10));
    match asked {
        Ok(Told::Members(members)) => assert_eq!(members.member_id, 2),
        other => panic!("{other:?}"),
    }
}

#[test]
fn somebody_without_a_cluster_may_ask_who_the_members_are() {
    let one = TestMemberConfig::of(1).live();
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let nobody = TestMemberConfig::of(0);
    let cluster = nobody.cluster;
    let (nobody, _) = nobody.open(socket);
    let request = PeerRequest {
        ask: Some(Ask::Members(PeerMembersRequest {})),
    };
    let dead = "http://127.0.0.1:1".to_owned();
    let asked = nobody.ask(&[one.url(), dead], request, Duration::from_secs(10));
    assert!(matches!(asked, Ok(Told::Members(m)) if m.cluster_id == cluster));

    let none = nobody.ask(&[], PeerRequest::default(), Duration::from_millis(1));
    assert!(matches!(none, Err(AskError::Unreachable(_))));
    nobody.set_members(&[], &BTreeSet::new());
}

#[test]
fn strangers_can_fill_neither_memory_nor_log() {
    let one = TestMemberConfig::of(1).live();
    let two = TestMemberConfig::of(2).live();
    let large = PeerReplaceRequest {
        name: "n".repeat(2 << 20),
        ..PeerReplaceRequest::default()
    };
    let ask = Some(Ask::Replace(large));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let asked = runtime.expect("a runtime").block_on(async {
        let socket = TcpStream::connect(one.address).await.expect("listening");
        let (mut client, _connection) = start_http(Box::new(socket)).await.expect("HTTP/2");
        client.request(PeerRequest { ask }).await
    });
    assert_eq!(
        asked.expect_err("too large").code(),
        tonic::Code::OutOfRange
    );

    let logged = (0..1000).filter(|number| two.peers.should_log(number.to_string()));
    assert_eq!(logged.count(), 64);
}

#[test]
fn plain_peers_are_not_dialled_unless_that_is_allowed() {
    let one = TestMemberConfig::of(1).live();
    let strict = super::super::Peers::start(super::super::PeerOptions::default()).expect("starts");
    let asked = strict.ask(
        &[one.url()],
        PeerRequest::default(),
        Duration::from_millis(1),
    );
    match asked {
        Err(AskError::Unreachable(reason)) => {
            assert!(reason.contains("peer-allow-plain"), "{reason}");
        }
        other => panic!("{other:?}"),
    }
}
