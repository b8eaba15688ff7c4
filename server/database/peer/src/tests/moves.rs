//! Members that have changed addresses, with every order in which a member can learn of it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_core::MemberId;
use kvorum_core::replica::PeerChannel;
use kvorum_proto::kvorumpb::HandshakeRequest;
use tokio::runtime::{Builder, Runtime};

use super::super::transport_state::TransportState;
use super::super::{LocalMember, PeerIdentity, PeerOptions, placeholder_url};
use super::harness::{FaultyProxy, TestMemberConfig};

/// The hosts of members 1 to 3. The member list has each member on the host with its own number.
type Placement = [u64; 3];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// This peer connects to member 1, and announces its address.
    Announce(u64),
    /// Member 1 dials the listed address of this peer. It may have started before the announcement.
    Dial(u64),
}

fn url(host: u64) -> String {
    format!("https://host-{host}:2380")
}

/// Returns all sequences of `N` of these items.
fn sequences<T: Copy, const N: usize>(items: &[T]) -> impl Iterator<Item = [T; N]> {
    let base = items.len();
    (0..base.pow(N as u32))
        .map(move |digits| std::array::from_fn(|i| items[digits / base.pow(i as u32) % base]))
}

/// Returns the transport of member 1 on `host`.
fn transport(runtime: &Runtime, host: u64) -> Arc<TransportState> {
    let options = PeerOptions {
        advertise_urls: vec![url(host)],
        ..PeerOptions::default()
    };
    let identity = PeerIdentity {
        member_id: MemberId(1),
        ..PeerIdentity::default()
    };

    let state = Arc::new(TransportState::new(options, runtime.handle().clone()));
    *state.local.write() = Some(Arc::new(LocalMember::request_only(identity)));
    *state.own_listed_urls.lock() = vec![url(1)];
    for id in [2, 3] {
        let peer = state.connect(MemberId(id), &[url(id)], false);
        state.peers.write().insert(peer.id, peer);
    }
    state
}

fn check(placement: Placement, steps: [Step; 4]) {
    // The runtime never runs, so the transport dials nothing by itself.
    let runtime = Builder::new_current_thread().build().expect("builds");
    let state = transport(&runtime, placement[0]);
    let host_of = |id: u64| placement[id as usize - 1];
    let mut announced = Vec::new();

    for step in steps {
        match step {
            Step::Announce(id) => {
                announced.push(id);
                state.learn(&HandshakeRequest {
                    from: id,
                    peer_urls: vec![url(host_of(id))],
                    is_announcement: true,
                    ..HandshakeRequest::default()
                });
            }
            Step::Dial(id) => {
                if let Some(found) = (1..=3).find(|other| *other != id && host_of(*other) == id) {
                    state.found_at(MemberId(found), MemberId(id), url(id));
                }
            }
        }

        for id in &announced {
            let candidates = state.peers.read()[&MemberId(*id)]
                .addresses
                .lock()
                .candidates();
            assert_eq!(
                candidates[0].to_string(),
                url(host_of(*id)),
                "member {id} of {placement:?}, during {steps:?}"
            );
        }
    }
}

#[test]
fn announced_address_stays_the_first_candidate() {
    let placements = sequences(&[1, 2, 3, 4]).filter(|[a, b, c]| a != b && b != c && a != c);
    let steps = [
        Step::Announce(2),
        Step::Announce(3),
        Step::Dial(2),
        Step::Dial(3),
    ];

    for placement in placements {
        sequences(&steps).for_each(|steps| check(placement, steps));
    }
}

/// Members commit addresses concurrently, so a placeholder can also follow the address that it was meant to precede.
#[test]
fn announced_address_is_listed_or_awaits_its_commit() {
    let peer = MemberId(2);
    let address = url(3);
    let placeholder = placeholder_url(peer);
    let announcement = HandshakeRequest {
        from: peer.0,
        peer_urls: vec![address.clone()],
        is_announcement: true,
        ..HandshakeRequest::default()
    };

    // A step commits a URL, or is the announcement.
    for steps in sequences::<_, 5>(&[None, Some(&address), Some(&placeholder)]) {
        let runtime = Builder::new_current_thread().build().expect("builds");
        let state = transport(&runtime, 1);
        let remote = state.peers.read()[&peer].clone();
        let mut listed = url(2);
        let mut has_announced = false;

        for step in steps {
            if let Some(url) = step {
                listed.clone_from(url);
                remote.addresses.lock().set_listed(&[listed.clone()]);
            } else {
                has_announced = true;
                state.learn(&announcement);
            }

            let expected = (has_announced && listed != address).then(|| vec![address.clone()]);
            assert_eq!(remote.addresses.lock().announced(), expected, "{steps:?}");
        }
    }
}

#[test]
fn peer_with_wrong_listed_url_is_reached_once_it_connects() {
    let one = TestMemberConfig::new(1).start();
    let two = TestMemberConfig::new(2).start();
    let dead = FaultyProxy::new(two.address);
    dead.set_down(true);

    one.set_members(&[(1, one.url()), (2, dead.url())]);
    two.set_members(&[(1, one.url()), (2, dead.url())]);

    for channel in [PeerChannel::Control, PeerChannel::Append] {
        one.send_until_received(&two, channel, &mut 0);
    }
    assert_eq!(one.peers.moved_peers(), [], "a report is not committed");
}

#[test]
fn handshake_has_listed_urls_unless_it_is_an_announcement() {
    let runtime = Builder::new_current_thread().build().expect("builds");
    assert_eq!(transport(&runtime, 1).hello(None).peer_urls, [url(1)]);

    let state = transport(&runtime, 4);
    assert_eq!(state.hello(None).peer_urls, [url(4), url(1)]);

    state.announces_urls.store(true, Ordering::SeqCst);
    assert_eq!(state.hello(None).peer_urls, [url(4)]);
}
