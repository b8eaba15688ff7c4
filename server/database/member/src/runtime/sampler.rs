//! Metrics thread: adds a point to the history every second, exchanges points with the peers, and records whether the
//! cluster works.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_storage::DataDir;
use kvorum_telemetry::history::availability::{ClusterView, HostView, WriteCounts};
use kvorum_telemetry::history::{Gauges, PeerTraffic, Sampler, resident_bytes};
use kvorum_types::Timestamp;

use crate::cluster::online::offline;
use crate::state::MemberState;

/// Samples the metrics every second until the member stops. Runs on its own thread, because the other threads may be
/// blocked on the disk just when the metrics matter most.
pub(crate) fn run(shared: &Arc<MemberState>) {
    let metrics = shared.telemetry.metrics();
    let history = shared.telemetry.history();
    let mut sampler = Sampler::new(metrics, &peer_traffic(shared));

    while !shared.is_stopping() {
        let now = Timestamp::now();
        let start = now.whole_second();

        // Returns early when the member stops.
        std::thread::park_timeout((start + Duration::from_secs(1)).since(now));
        let end = Timestamp::now().whole_second();
        if end == start {
            continue;
        }

        let leader = shared.published.leader.load(Ordering::Relaxed);
        let gauges = gauges(shared, leader);
        if let Some(free_bytes) = gauges.disk_free_bytes {
            shared.disk_pressure.record_free_space(free_bytes);
        }

        sampler.sample(history, metrics, &peer_traffic(shared), &gauges, end);
        exchange_with_peers(shared, end);
        history.observe_cluster(&cluster_view(shared), shared.moment());
    }
}

fn cluster_view(shared: &MemberState) -> ClusterView {
    let own = shared.identity.member_id.0;
    let view = shared.replicated.view();
    let hosts = view.members.iter().map(|member| HostView {
        name: member.name.clone(),
        is_voter: !member.is_learner,
        is_self: member.id == own,
        offline_for: offline(shared, MemberId(member.id)).map(|state| state.since().elapsed()),
    });

    let published = &shared.published;
    let leader = published.leader.load(Ordering::SeqCst);
    let hosts: Vec<HostView> = hosts.collect();

    let voters = hosts.iter().filter(|host| host.is_voter).count();
    let peer_disks = &shared.peer_disks;
    let peers_with_space = peer_disks
        .put_bytes
        .lock()
        .values()
        .filter(|bytes| **bytes > 0)
        .count();
    let are_disks_full =
        peer_disks.gate.is_full() || (shared.disk.is_full() && peers_with_space <= voters / 2);

    ClusterView {
        term: published.term.load(Ordering::SeqCst),
        has_leader: leader != 0,
        is_leader: leader == own,
        hosts,
        writes: WriteCounts {
            started: shared.writes.started.load(Ordering::Relaxed),
            ended: shared.writes.ended.load(Ordering::Relaxed),
            applied: shared.writes.applied.load(Ordering::Relaxed),
            last_index: published.last_index.load(Ordering::Relaxed),
            committed_index: published.committed.load(Ordering::Relaxed),
            are_disks_full,
        },
    }
}

fn peer_traffic(shared: &MemberState) -> PeerTraffic {
    let connected = shared
        .peers
        .statuses()
        .into_iter()
        .filter(|peer| peer.is_connected);
    let round_trips = connected.filter_map(|peer| Some((peer.id, peer.round_trip?)));

    PeerTraffic {
        bytes: shared.peers.transferred_bytes(),
        round_trips: round_trips.collect(),
    }
}

/// Offers the latest point to the peers, and stores the points that they have sent.
fn exchange_with_peers(shared: &MemberState, now: Timestamp) {
    let feed = shared.peers.history_feed();
    let statuses = shared.peers.statuses();
    let view = shared.replicated.view();
    let history = shared.telemetry.history();
    feed.publish(history.latest_slot());

    for (peer, slot) in feed.take_received() {
        history.add_peer_point(peer, &slot);
    }

    for status in statuses {
        if let Some(member) = view.members.iter().find(|member| member.id == status.id.0) {
            history.set_peer_status(status.id, &member.name, status.is_connected, now);
        }
    }
}

fn gauges(shared: &MemberState, leader: u64) -> Gauges {
    let watchers = shared.io_threads.watcher_count();

    let store = shared.store.read();
    let keys = store.key_count();
    let size = *store.size();
    drop(store);

    Gauges {
        is_leader: leader == shared.identity.member_id.0,
        watchers: u32::try_from(watchers).unwrap_or(u32::MAX),
        keys: u32::try_from(keys).unwrap_or(u32::MAX),
        db_size: size.total().max(0).unsigned_abs(),
        db_size_in_use: size.in_use().max(0).unsigned_abs(),
        disk_free_bytes: DataDir::free_bytes(&shared.options.data_dir),
        memory_bytes: resident_bytes(),
    }
}
