//! Tests of message delivery: order, loss, and no duplicates.

use kvorum_core::MemberId;
use kvorum_core::replica::PeerChannel;

use super::super::PeerEvent;
use super::number_of;
use super::rig::{FaultyProxy, SOON, TestMember, TestMemberConfig, eventually};

/// Two members that are connected, the first one through a proxy of its own.
fn pair() -> (TestMember, TestMember, FaultyProxy) {
    pair_with(TestMemberConfig::of(1), TestMemberConfig::of(2))
}

fn pair_with(
    first: TestMemberConfig,
    second: TestMemberConfig,
) -> (TestMember, TestMember, FaultyProxy) {
    let one = first.live();
    let two = second.live();
    let proxy = FaultyProxy::before(two.address);
    one.knows(&[(1, one.url()), (2, proxy.url())]);
    two.knows(&[(1, one.url()), (2, two.url())]);
    one.wait_connected(2);
    (one, two, proxy)
}

#[test]
fn both_lanes_keep_their_order_and_lose_nothing_while_all_is_well() {
    let (one, two, _network) = pair();
    let mut next = 0;
    one.send_until_heard(&two, PeerChannel::Control, &mut next);
    let mut next = 1 << 32;
    one.send_until_heard(&two, PeerChannel::Append, &mut next);
    two.told();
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
fn nothing_comes_twice_however_often_the_connection_breaks() {
    let (one, two, proxy) = pair();
    let mut next = 0;
    let mut last = 0;
    for _ in 0..10 {
        let heard = one.send_until_heard(&two, PeerChannel::Append, &mut next);
        assert!(heard > last, "{heard} after {last}");
        last = heard;
        for _ in 0..500 {
            next += 1;
            one.send(2, PeerChannel::Append, next, 100);
        }

        proxy.cut();
        for event in two.told() {
            if let PeerEvent::Message { message, .. } = event {
                let number = number_of(&message);
                assert!(number > last, "{number} after {last}");
                last = number;
            }
        }
    }
}

#[test]
fn a_peer_that_takes_nothing_costs_a_bounded_queue() {
    let (one, two, proxy) = pair();
    let mut next = 0;
    one.send_until_heard(&two, PeerChannel::Append, &mut next);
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

    // What was on its way may still come first.
    next = 10_000;
    while one.send_until_heard(&two, PeerChannel::Append, &mut next) <= 10_000 {}
}

#[test]
fn a_damaged_frame_ends_its_connection_and_the_next_one_works() {
    let (one, two, proxy) = pair();
    let mut next = 0;
    let mut last = one.send_until_heard(&two, PeerChannel::Append, &mut next);
    proxy.damage_at(5000);
    eventually("the damage is noticed", || {
        next += 1;
        one.send(2, PeerChannel::Append, next, 100);
        two.metric("etcd_network_peer_received_failures_total") > 0.0
    });
    one.wait_unreachable(2);

    for _ in 0..5 {
        let heard = one.send_until_heard(&two, PeerChannel::Append, &mut next);
        assert!(heard > last, "{heard} after {last}");
        last = heard;
    }
}

#[test]
fn a_half_open_connection_is_noticed_and_replaced() {
    let (one, two, proxy) = pair();
    let mut next = 0;
    one.send_until_heard(&two, PeerChannel::Control, &mut next);
    proxy.set_frozen(true);
    one.wait_unreachable(2);
    eventually("the peer counts as lost", || !one.is_connected(2));
    proxy.cut();
    proxy.set_frozen(false);
    eventually("the peer is back", || one.is_connected(2));
    one.send_until_heard(&two, PeerChannel::Control, &mut next);
}

#[test]
fn an_idle_connection_stays() {
    let (one, two, _network) = pair();
    let mut next = 0;
    one.send_until_heard(&two, PeerChannel::Control, &mut next);
    one.told();

    // Three times as long as silence is borne.
    std::thread::sleep(one.peers.state.silence_limit() * 3);
    assert!(one.is_connected(2));

    let events = one.told();
    assert!(events.is_empty(), "{events:?}");
    let round_trip = &one.peers.state.metrics.round_trip;
    eventually("several pings are answered", || {
        round_trip.with_label_values(&["2"]).get_sample_count() > 3
    });
    let status = one.peers.statuses().remove(0);
    assert_eq!(status.behind, Some(3), "10 were committed, and 7 applied");
}

#[test]
fn all_addresses_of_a_peer_are_tried_and_new_ones_taken_up() {
    let one = TestMemberConfig::of(1).live();
    let two = TestMemberConfig::of(2).live();
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let dead = format!("http://{}", nobody.local_addr().expect("bound"));
    drop(nobody);

    let member = |urls: Vec<String>| kvorum_proto::etcdserverpb::Member {
        id: 2,
        peer_ur_ls: urls,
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
fn a_member_that_nobody_announced_gets_its_answers() {
    let one = TestMemberConfig::of(1).live();
    let two = TestMemberConfig::of(2).live();
    one.knows(&[(1, one.url()), (2, two.url())]);
    two.knows(&[(2, two.url())]);
    two.wait_connected(1);

    let mut next = 0;
    two.send_until_heard(&one, PeerChannel::Append, &mut next);
    two.knows(&[(1, one.url()), (2, two.url())]);
    two.wait_connected(1);
    two.send_until_heard(&one, PeerChannel::Append, &mut next);
}

#[test]
fn what_was_sent_before_the_end_is_written_out() {
    // The election timeout determines the sender's time for the rest, and the receiver's limit for a silent stream.
    let patient = |id| TestMemberConfig {
        election_timeout: SOON * 5,
        ..TestMemberConfig::of(id)
    };
    let (one, two, _network) = pair_with(patient(1), patient(2));
    let mut next = 0;
    one.send_until_heard(&two, PeerChannel::Control, &mut next);
    two.told();
    one.send(2, PeerChannel::Control, 1 << 40, 10);
    drop(one);
    while two.wait_number() != 1 << 40 {}
}
