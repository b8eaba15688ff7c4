//! Turns a member's counters into one point of the history per second.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_admin_api::{CommitStages, RoundTrip};
use kvorum_core::MemberId;
use kvorum_types::Timestamp;

use super::History;
use super::interval::{Gauges, SecondTotals};
use super::process_usage::{CpuWait, cpu_time_us, stalled_us, written_bytes};
use crate::metrics::MemberMetrics;

/// What the peer transport has measured.
#[derive(Clone, Debug, Default)]
pub struct PeerTraffic {
    /// Bytes received and sent since the start of the process.
    pub bytes: [u64; 2],
    /// Round-trip time to each connected peer.
    pub round_trips: Vec<(MemberId, Duration)>,
}

/// Remembers the counters of the previous sample.
#[derive(Debug)]
pub struct Sampler {
    counters: Counters,
    cpu_wait: CpuWait,
}

impl Sampler {
    /// Starts counting from the current totals.
    #[must_use]
    pub fn new(metrics: &MemberMetrics, peers: &PeerTraffic) -> Self {
        Self {
            counters: Counters::read(metrics, peers),
            cpu_wait: CpuWait::default(),
        }
    }

    /// Adds what has happened since the previous call to the history, as the second that ends at `end`.
    pub fn sample(
        &mut self,
        history: &History,
        metrics: &MemberMetrics,
        peers: &PeerTraffic,
        gauges: &Gauges,
        end: Timestamp,
    ) {
        let now = Counters::read(metrics, peers);
        let before = std::mem::replace(&mut self.counters, now);

        let mut second = take_totals(history, metrics, peers, before, now);
        if let (Some([cpu_us, _]), Some(own_us)) = (&mut second.stalled_us, self.cpu_wait.take_us())
        {
            *cpu_us = own_us;
        }

        history
            .recorder
            .lock()
            .push(end.unsigned_s(), &second, gauges);
    }
}

/// Totals since the start of the process.
#[derive(Clone, Copy, Debug)]
struct Counters {
    written_bytes: u64,
    puts: u64,
    gets: u64,
    watch_events: u64,
    cpu_us: u64,
    /// Of the host, since its boot.
    stalled_us: Option<[u64; 2]>,
    /// Bytes received and sent.
    peer_bytes: [u64; 2],
}

impl Counters {
    fn read(metrics: &MemberMetrics, peers: &PeerTraffic) -> Self {
        Self {
            written_bytes: written_bytes(),
            puts: metrics.ops.puts.get(),
            gets: metrics.reads.load(Ordering::Relaxed),
            watch_events: metrics.events.get(),
            cpu_us: cpu_time_us(),
            stalled_us: stalled_us(),
            peer_bytes: peers.bytes,
        }
    }
}

/// Returns what has happened between two readings, and empties the latency histograms.
fn take_totals(
    history: &History,
    metrics: &MemberMetrics,
    peers: &PeerTraffic,
    before: Counters,
    now: Counters,
) -> SecondTotals {
    let round_trips = peers
        .round_trips
        .iter()
        .map(|(peer, round_trip)| RoundTrip {
            peer: (peer.0 & 0xffff) as u16,
            ms: round_trip.as_secs_f64() * 1000.0,
        });

    let stalls = now.stalled_us.zip(before.stalled_us);
    let commits = &metrics.commits;
    let ([received, sent], [received_before, sent_before]) = (now.peer_bytes, before.peer_bytes);
    let mut second = SecondTotals {
        written_bytes: now.written_bytes.saturating_sub(before.written_bytes),
        puts: now.puts.saturating_sub(before.puts),
        gets: now.gets.saturating_sub(before.gets),
        watch_events: now.watch_events.saturating_sub(before.watch_events),
        cpu_us: now.cpu_us.saturating_sub(before.cpu_us),
        stalled_us: stalls.map(|([cpu, io], [cpu_before, io_before])| {
            [cpu.saturating_sub(cpu_before), io.saturating_sub(io_before)]
        }),
        peer_bytes: [
            received.saturating_sub(received_before),
            sent.saturating_sub(sent_before),
        ],
        commit: commits.total.take(),
        stages: CommitStages {
            waiting: commits.stages.waiting.take(),
            log_sync: commits.stages.log_sync.take(),
            replication: commits.stages.replication.take(),
            apply: commits.stages.apply.take(),
        },
        sync: metrics.sync.take(),
        round_trips: round_trips.collect(),
        ..SecondTotals::default()
    };
    for counters in history.requests.lock().iter() {
        counters.drain_into(&mut second);
    }

    second
}
