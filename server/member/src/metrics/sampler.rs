//! Samples the metrics every second and writes the history to its file.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kvorum_console_api::CommitStages;
use kvorum_storage::{DataDir, SlotFile};

use crate::metrics::recorder::{Gauges, SecondTotals, resident_bytes, written_bytes};
use crate::runtime::state::MemberState;

/// Interval between writes to the file on an idle member. Each rewrites seven or eight disk pages: 850 KB in an hour.
const IDLE_INTERVAL: Duration = Duration::from_secs(128);
/// Interval between writes to the file on a member that is applying writes.
const BUSY_INTERVAL: Duration = Duration::from_secs(8);

/// Time after which a follower of a new leader counts as up to date.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);

/// Samples the metrics every second until the member stops. Runs on its own thread, because the other threads may be
/// blocked on the disk just when the metrics matter most.
pub(crate) fn run(shared: &Arc<MemberState>) {
    let mut written = written_bytes();
    let mut puts = 0;
    let mut gets = 0;
    let mut last_leader = 0;
    let mut leader_since = Instant::now();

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

        let metrics = &shared.metrics;
        let before = (written, puts, gets);
        written = written_bytes();
        puts = metrics.writes.load(Ordering::Relaxed);
        gets = metrics.reads.load(Ordering::Relaxed);

        let commits = &metrics.commits;
        let second = SecondTotals {
            written_bytes: written.saturating_sub(before.0),
            puts: puts - before.1,
            gets: gets - before.2,
            commit: commits.total.take(),
            stages: CommitStages {
                waiting: commits.stages.waiting.take(),
                log_sync: commits.stages.log_sync.take(),
                replication: commits.stages.replication.take(),
                apply: commits.stages.apply.take(),
            },
            sync: metrics.sync.take(),
        };

        let leader = shared.published.leader.load(Ordering::Relaxed);
        if leader != last_leader {
            last_leader = leader;
            leader_since = Instant::now();
        }

        let mut gauges = gauges(shared, leader);
        // After a leader change the member may still be catching up, which would give its revisions wrong timestamps.
        if leader == 0 || !gauges.is_leader && leader_since.elapsed() < CATCH_UP_TIME {
            gauges.revision = 0;
        }

        shared.recorder.lock().push(end, &second, &gauges);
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
    let revision = store.current();
    let size = *store.size();
    drop(store);

    Gauges {
        is_leader: leader == shared.identity.member_id.0,
        watchers: u32::try_from(watchers).unwrap_or(u32::MAX),
        revision,
        db_size: u64::try_from(size.total()).unwrap_or_default(),
        db_size_in_use: u64::try_from(size.in_use()).unwrap_or_default(),
        disk_free: DataDir::free_bytes(&shared.options.data_dir).unwrap_or_default(),
        memory: resident_bytes().unwrap_or_default(),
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
