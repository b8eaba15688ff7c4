//! Samples the metrics every second and writes the history to its file.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kvorum_admin_api::{CommitStages, RoundTrip};
use kvorum_storage::{DataDir, SlotFile};

use crate::metrics::recorder::{Gauges, SecondTotals, cpu_time_us, resident_bytes, written_bytes};
use crate::runtime::state::MemberState;

/// Interval between writes to the file on an idle member. Each rewrites seven or eight disk pages: 850 KB in an hour.
const IDLE_INTERVAL: Duration = Duration::from_secs(128);
/// Interval between writes to the file on a member that is applying writes.
const BUSY_INTERVAL: Duration = Duration::from_secs(8);

/// Samples the metrics every second until the member stops. Runs on its own thread, because the other threads may be
/// blocked on the disk just when the metrics matter most.
pub(crate) fn run(shared: &Arc<MemberState>) {
    let mut counters = Counters::read(shared);

    while !shared.is_stopping() {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default();

        // Returns early when the member stops.
        std::thread::park_timeout(Duration::from_secs(now.as_secs() + 1).saturating_sub(now));
        let end = SystemTime::now().duration_since(UNIX_EPOCH);
        let end = end.unwrap_or_default().as_secs();
        if end == now.as_secs() {
            continue;
        }

        let before = std::mem::replace(&mut counters, Counters::read(shared));
        let second = sample(shared, before, counters);

        let leader = shared.published.leader.load(Ordering::Relaxed);
        let gauges = gauges(shared, leader);
        shared.recorder.lock().push(end, &second, &gauges);
        exchange_with_peers(shared, end);
    }
}

/// Totals since the start of the process.
#[derive(Clone, Copy)]
struct Counters {
    written_bytes: u64,
    puts: u64,
    gets: u64,
    watch_events: u64,
    cpu_us: u64,
    /// Bytes received and sent.
    peer_bytes: [u64; 2],
}

impl Counters {
    fn read(shared: &MemberState) -> Self {
        Self {
            written_bytes: written_bytes(),
            puts: shared.metrics.ops.puts.get(),
            gets: shared.metrics.reads.load(Ordering::Relaxed),
            watch_events: shared.metrics.events.get(),
            cpu_us: cpu_time_us(),
            peer_bytes: shared.peers.transferred_bytes(),
        }
    }
}

/// Returns what has happened since the previous sample.
fn sample(shared: &MemberState, before: Counters, now: Counters) -> SecondTotals {
    let peers = shared.peers.statuses().into_iter();
    let round_trips = peers.filter(|peer| peer.is_connected).filter_map(|peer| {
        Some(RoundTrip {
            peer: (peer.id.0 & 0xffff) as u16,
            ms: peer.round_trip?.as_secs_f64() * 1000.0,
        })
    });

    let commits = &shared.metrics.commits;
    let ([received, sent], [received_before, sent_before]) = (now.peer_bytes, before.peer_bytes);
    let mut second = SecondTotals {
        written_bytes: now.written_bytes.saturating_sub(before.written_bytes),
        puts: now.puts.saturating_sub(before.puts),
        gets: now.gets.saturating_sub(before.gets),
        watch_events: now.watch_events.saturating_sub(before.watch_events),
        cpu_us: now.cpu_us.saturating_sub(before.cpu_us),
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
        sync: shared.metrics.sync.take(),
        round_trips: round_trips.collect(),
        ..SecondTotals::default()
    };
    for counters in shared.metrics.requests.lock().iter() {
        counters.drain_into(&mut second);
    }

    second
}

/// Offers the latest point to the peers, and stores the points that they have sent.
fn exchange_with_peers(shared: &MemberState, now_unix_s: u64) {
    let feed = shared.peers.history_feed();
    let statuses = shared.peers.statuses();
    let view = Arc::clone(&shared.view.read());
    let mut recorder = shared.recorder.lock();
    feed.publish(recorder.latest_slot());

    for (peer, slot) in feed.take_received() {
        recorder.peers.push(peer, &slot);
    }

    for status in statuses {
        if let Some(member) = view.members.iter().find(|member| member.id == status.id.0) {
            recorder
                .peers
                .set_status(status.id, &member.name, status.is_connected, now_unix_s);
        }
    }
}

fn gauges(shared: &MemberState, leader: u64) -> Gauges {
    let channels = shared.channels.read();
    let watchers: usize = channels
        .iter()
        .map(|channel| channel.watchers.load(Ordering::Relaxed))
        .sum();
    drop(channels);

    let store = shared.store.read();
    let keys = store.key_count();
    let size = *store.size();
    drop(store);

    Gauges {
        is_leader: leader == shared.identity.member_id.0,
        watchers: u32::try_from(watchers).unwrap_or(u32::MAX),
        keys: u32::try_from(keys).unwrap_or(u32::MAX),
        db_size: u64::try_from(size.total()).unwrap_or_default(),
        db_size_in_use: u64::try_from(size.in_use()).unwrap_or_default(),
        disk_free_bytes: DataDir::free_bytes(&shared.options.data_dir).unwrap_or_default(),
        memory_bytes: resident_bytes().unwrap_or_default(),
    }
}

/// Writes the metrics history to its file. Runs on the store thread.
#[derive(Debug)]
pub(crate) struct HistoryWriter {
    file: Option<SlotFile>,
    written: Instant,
    /// Number of applied writes when the file was last written.
    puts: u64,
    has_failed: bool,
}

impl HistoryWriter {
    pub(crate) fn new(file: Option<SlotFile>) -> Self {
        Self {
            file,
            written: Instant::now(),
            puts: 0,
            has_failed: false,
        }
    }

    /// Writes pending slots if they are due or the member is stopping. A failure is logged once and is not fatal.
    pub(crate) fn tick(&mut self, shared: &MemberState) {
        let Some(file) = &self.file else { return };
        let puts = shared.metrics.writes.load(Ordering::Relaxed);
        let interval = if puts == self.puts {
            IDLE_INTERVAL
        } else {
            BUSY_INTERVAL
        };

        let mut recorder = shared.recorder.lock();
        let is_due = shared.is_stopping() || recorder.has_new_election();
        if !is_due && self.written.elapsed() < interval {
            return;
        }

        let series = recorder.take_unwritten();
        drop(recorder);
        self.written = Instant::now();
        self.puts = puts;
        let result = series
            .iter()
            .try_for_each(|(first, slots)| file.write(*first, slots));
        if let Err(error) = &result
            && !self.has_failed
        {
            tracing::warn!(%error, "failed to write metrics history");
        }

        self.has_failed = result.is_err();
    }
}
