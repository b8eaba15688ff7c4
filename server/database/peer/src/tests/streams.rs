//! Tests of message delivery: order, loss, and no duplicates.

use std::sync::atomic::Ordering;

use kvorum_core::MemberId;
use kvorum_core::replica::PeerChannel;

use super::super::PeerEvent;
use super::harness::{FaultyProxy, TIMEOUT, TestMember, TestMemberConfig, eventually};
use super::number_of;

/// Returns two connected members. The first reaches the second through a proxy.
fn pair() -> (TestMember, TestMember, FaultyProxy) {
    pair_with(TestMemberConfig::new(1), TestMemberConfig::new(2))
}

/// Like [`pair`], with an election timeout so long that no stream breaks on a busy host.
fn patient_pair() -> (TestMember, TestMember, FaultyProxy) {
    let config = |id| TestMemberConfig {
        election_timeout: TIMEOUT,
        ..TestMemberConfig::new(id)
    };
    pair_with(config(1), config(2))
}

fn pair_with(
    first: TestMemberConfig,
    second: TestMemberConfig,
) -> (TestMember, TestMember, FaultyProxy) {
    let one = first.start();
    let two = second.without_reported_url().start();
    let proxy = FaultyProxy::new(two.address);
    one.set_members(&[(1, one.url()), (2, proxy.url())]);
    two.set_members(&[(1, one.url()), (2, proxy.url())]);
    one.wait_connected(2);
    (one, two, proxy)
}

#[test]
fn streams_deliver_all_messages_in_order() {
    let (one, two, _network) = patient_pair();
    let mut next = 0;
    one.send_until_received(&two, PeerChannel::Control, &mut next);
    let mut next = 1 << 32;
    one.send_until_received(&two, PeerChannel::Append, &mut next);
    two.take_events();
    for number in 0..5000 {
        one.send(2, PeerChannel::Control, 1000 + number, 20);
        one.send(2, PeerChannel::Append, (2 << 32) + number, 200);
    }

    let mut control = Vec::new();
    let mut append = Vec::new();
    while control.len() + append.len() < 10_000 {
        match two.wait_number() {
            number if number >= 2 << 32 => append.push(number - (2 << 32)),
            number if number >= 1 << 32 => {}
            number if number >= 1000 => control.push(number - 1000),
            _ => {}
        }
    }

    let all: Vec<u64> = (0..5000).collect();
    assert_eq!(control, all);
    assert_eq!(append, all);
}

#[test]
fn repeated_messages_are_shortened() {
    const CONTEXT_BYTES: usize = 1000;
    let numbers = [1, 1, 1, 2, 2, 1];

    let (one, two, proxy) = patient_pair();

    for number in numbers {
        one.send(2, PeerChannel::Control, number, CONTEXT_BYTES);
    }
    assert_eq!(numbers.map(|_| two.wait_number()), numbers);

    let passed = proxy.passed().iter().map(Vec::len).max();
    let sent_in_full = passed.map(|bytes| bytes / CONTEXT_BYTES);
    assert_eq!(sent_in_full, Some(3));
}

#[test]
fn reconnects_never_duplicate_messages() {
    let (one, two, proxy) = pair();
    let mut next = 0;
    let mut last = 0;
    for _ in 0..10 {
        let received = one.send_until_received(&two, PeerChannel::Append, &mut next);
        assert!(received > last, "{received} after {last}");
        last = received;
        for _ in 0..500 {
            next += 1;
            one.send(2, PeerChannel::Append, next, 100);
        }

        proxy.cut();
        for event in two.take_events() {
            if let PeerEvent::Message { message, .. } = event {
                let number = number_of(&message);
                assert!(number > last, "{number} after {last}");
                last = number;
            }
        }
    }
}

#[test]
fn queue_to_stalled_peer_is_bounded() {
    let (one, two, proxy) = pair();
    let mut next = 0;
    one.send_until_received(&two, PeerChannel::Append, &mut next);
    proxy.set_frozen(true);
    for number in 0..200 {
        one.send(2, PeerChannel::Append, number, 1 << 20);
    }

    one.wait_unreachable(2);
    let peers = one.peers.state.peers.read();
    assert!(peers[&MemberId(2)].append.bytes() <= 32 << 20);

    drop(peers);
    assert!(one.metric("etcd_network_peer_sent_failures_total") > 0.0);
    proxy.set_frozen(false);

    // Messages that were in flight may still arrive first.
    next = 10_000;
    while one.send_until_received(&two, PeerChannel::Append, &mut next) <= 10_000 {}
}

#[test]
fn reconnects_after_corrupt_frame() {
    let (one, two, proxy) = pair();
    let mut next = 0;
    let mut last = one.send_until_received(&two, PeerChannel::Append, &mut next);

    // The messages are large, so that the bit flips in a body. With a corrupt length prefix, the receiver would wait for
    // that many bytes before it verifies the checksum.
    proxy.corrupt_at(5000);
    eventually("the corruption is detected", || {
        next += 1;
        one.send(2, PeerChannel::Append, next, 10_000);
        two.metric("etcd_network_peer_received_failures_total") > 0.0
    });
    one.wait_unreachable(2);

    for _ in 0..5 {
        let received = one.send_until_received(&two, PeerChannel::Append, &mut next);
        assert!(received > last, "{received} after {last}");
        last = received;
    }
}

#[test]
fn replaces_half_open_connection() {
    let (one, two, proxy) = pair();
    let mut next = 0;
    one.send_until_received(&two, PeerChannel::Control, &mut next);
    proxy.set_frozen(true);
    one.wait_unreachable(2);
    eventually("the peer counts as lost", || !one.is_connected(2));
    proxy.cut();
    proxy.set_frozen(false);
    eventually("the peer is back", || one.is_connected(2));
    one.send_until_received(&two, PeerChannel::Control, &mut next);
}

#[test]
fn idle_connection_stays_open() {
    let (one, two, _network) = pair();
    let mut next = 0;
    one.send_until_received(&two, PeerChannel::Control, &mut next);
    one.take_events();

    std::thread::sleep(one.peers.state.idle_timeout() * 3);
    assert!(one.is_connected(2));

    let events = one.take_events();
    assert!(events.is_empty(), "{events:?}");
    let round_trip = &one.peers.state.metrics.round_trip;
    eventually("several pings are echoed", || {
        round_trip.with_label_values(&["2"]).get_sample_count() > 3
    });
    let status = one.peers.statuses().remove(0);
    assert_eq!(status.behind, Some(3), "10 were committed, and 7 applied");
}

#[test]
fn tries_all_peer_urls() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    let unused = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let dead = format!("http://{}", unused.local_addr().expect("bound"));
    drop(unused);

    let member = |urls: Vec<String>| kvorum_proto::etcdserverpb::Member {
        id: 2,
        peer_urls: urls,
        ..Default::default()
    };
    let none = std::collections::BTreeSet::new();
    one.peers.set_members(&[member(vec![dead.clone()])], &none);
    assert!(!one.is_connected(2));

    one.peers
        .set_members(&[member(vec![dead, two.url()])], &none);
    one.wait_connected(2);
}

#[test]
fn connects_back_to_unknown_member() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    one.set_members(&[(1, one.url()), (2, two.url())]);
    two.set_members(&[(2, two.url())]);
    two.wait_connected(1);

    let mut next = 0;
    two.send_until_received(&one, PeerChannel::Append, &mut next);
    two.set_members(&[(1, one.url()), (2, two.url())]);
    two.wait_connected(1);
    two.send_until_received(&one, PeerChannel::Append, &mut next);
}

#[test]
fn drains_queue_on_shutdown() {
    // The election timeout determines both the sender's drain timeout and the receiver's idle timeout.
    let config = |id| TestMemberConfig {
        election_timeout: TIMEOUT * 5,
        ..TestMemberConfig::new(id)
    };
    let (one, two, proxy) = pair_with(config(1), config(2));
    let mut next = 0;
    for channel in [PeerChannel::Control, PeerChannel::Append] {
        one.send_until_received(&two, channel, &mut next);
    }

    let url = one.url();
    let state = one.peers.state.clone();
    proxy.set_frozen(true);
    one.send(2, PeerChannel::Control, 1 << 40, 10);
    let stopping = std::thread::spawn(move || drop(one));
    eventually("the member stops", || {
        state.is_stopping.load(Ordering::SeqCst)
    });

    // The peer reconnects during the drain. If the stopping member connected back, the new stream would replace the
    // one that still holds the message.
    two.set_members(&[]);
    two.take_events();
    two.set_members(&[(1, url)]);
    two.wait_connected(1);
    assert!(state.peers.read().values().all(|peer| !peer.is_learned));

    proxy.set_frozen(false);
    while two.wait_number() != 1 << 40 {}
    stopping.join().expect("no panic");
}

#[test]
fn second_address_does_not_hide_a_refusal() {
    let [a, b] = [1, 2].map(|id| TestMemberConfig::new(id).start());
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let silent_url = format!("http://{}", silent.local_addr().expect("bound"));
    let members = [(1, a.url()), (2, format!("{},{silent_url}", b.url()))];
    a.set_members(&members);
    b.set_members(&members);
    a.wait_connected(2);

    drop(b);
    a.wait("a refusal", |event| {
        matches!(event, PeerEvent::Refused(peer) if peer.0 == 2).then_some(())
    });
}
