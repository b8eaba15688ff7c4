//! Metrics history for the console: one point per second for ten minutes, per ten seconds for six hours, and per minute
//! for two weeks, plus the recent leader changes, the [`availability`] journal and copies of the peers' recent points.
//!
//! The history is kept in memory and in a fixed-size file, so a restart leaves only a gap for the downtime. Errors in
//! that file never prevent the member from starting.
//!
//! Start reading at [`History`]. A [`Sampler`] adds a point every second, and a [`HistoryWriter`] saves them.

pub mod availability;
mod election_slot;
mod file;
mod interval;
mod leader_changes;
mod peer_copies;
mod point_slot;
mod process_usage;
mod recorder;
mod requests;
mod sampler;
#[cfg(test)]
mod tests;
mod tiers;
mod writer;

use std::sync::Arc;

use kvorum_admin_api::{ClusterActivity, HistoryPoint, LeaderChange};
use kvorum_core::MemberId;
use kvorum_core::replica::LeaderElection;
use kvorum_proto::etcdserverpb as pb;
use kvorum_storage::{Disk, SlotData};
use kvorum_types::Timestamp;
use parking_lot::Mutex;

use availability::{AvailabilityRecord, ClusterView, Moment, PreviousRun, Tracker};
use leader_changes::with_current_names;
use peer_copies::PeerSelection;
use recorder::Recorder;

pub use interval::Gauges;
pub use peer_copies::PeerHistory;
pub use point_slot::FORMAT_VERSION;
pub use process_usage::resident_bytes;
pub use requests::{RequestCounters, RequestType};
pub use sampler::{PeerTraffic, Sampler};
pub use writer::HistoryWriter;

/// Recorded metrics and leader changes of a member, and copies of its peers' recent points.
#[derive(Debug)]
pub struct History {
    recorder: Mutex<Recorder>,
    /// Locked before `recorder`, which stores its journal.
    availability: Mutex<Tracker>,
    /// Client requests of each I/O thread since the last sample.
    requests: Mutex<Vec<Arc<RequestCounters>>>,
}

impl History {
    /// Reads the history file, and returns the history with its writer. A missing or corrupt file gives an empty history.
    ///
    /// `last_log_write` is the time of the previous run's last write to the Raft log, which helps to date a crash.
    #[must_use]
    pub fn open(disk: &Arc<dyn Disk>, last_log_write: Option<Timestamp>) -> (Self, HistoryWriter) {
        let (recorder, file) = Recorder::open(disk);
        let previous = PreviousRun {
            term: recorder.elections().last().map_or(0, |last| last.term),
            last_sample: Timestamp::from_unsigned_s(recorder.last_unix_s()),
            last_log_write,
        };

        let history = Self {
            availability: Mutex::new(Tracker::open(recorder.journal(), previous)),
            recorder: Mutex::new(recorder),
            requests: Mutex::default(),
        };
        (history, HistoryWriter::new(file))
    }

    /// Creates the request counters of one I/O thread. They are sampled for as long as the member lives.
    #[must_use]
    pub fn new_request_counters(&self) -> Arc<RequestCounters> {
        let counters = Arc::default();
        self.requests.lock().push(Arc::clone(&counters));
        counters
    }

    /// Records and logs an election, unless it is already known. `own` is the ID of this member.
    pub fn record_election(
        &self,
        election: LeaderElection,
        own: MemberId,
        members: &[pb::Member],
        now: Moment,
    ) {
        // The journal comes first, because a start distrusts one that is older than the last election.
        let observed = leader_changes::to_observation(&election, own);
        let pause = self.track(|tracker| tracker.record_election(observed, now));

        let recorded = leader_changes::to_record(election);
        let is_new = self.recorder.lock().push_election(&recorded);
        if is_new {
            let change = with_current_names(recorded, members);
            let term = change.term;
            let explanation = leader_changes::explain_locally(change, pause.as_ref());
            tracing::info!(term, explanation, "leader changed");
        }
    }

    /// Records whether the cluster works, and which hosts are down. Call it every second.
    pub fn observe_cluster(&self, view: &ClusterView, now: Moment) {
        self.track(|tracker| tracker.observe(view, now));
    }

    /// Records that the member is being shut down, so that its next start can tell that from a crash.
    pub fn record_shutdown(&self, now: Moment) {
        self.track(|tracker| tracker.record_shutdown(now));
    }

    /// Returns the outages and the downtime of hosts, as this member has seen them.
    #[must_use]
    pub fn availability(&self, now: Moment) -> AvailabilityRecord {
        self.availability.lock().record(now)
    }

    /// Returns when this member last saw the cluster resume after more than an ordinary failover.
    #[must_use]
    pub fn last_resumption(&self) -> Option<Timestamp> {
        self.availability.lock().last_resumption()
    }

    /// Keeps outages that other members have recorded.
    pub fn adopt_pauses(&self, pauses: Vec<availability::Pause>) {
        self.track(|tracker| tracker.adopt(pauses));
    }

    /// Returns a number that changes whenever this member has seen something that may be an outage.
    #[must_use]
    pub fn availability_version(&self) -> u64 {
        self.availability.lock().version()
    }

    /// Updates the tracker, and stores its journal if that has changed.
    fn track<T>(&self, update: impl FnOnce(&mut Tracker) -> T) -> T {
        let mut tracker = self.availability.lock();
        let result = update(&mut tracker);
        if let Some(journal) = tracker.take_changes() {
            self.recorder.lock().set_journal(&journal);
        }

        result
    }

    /// Returns the recorded leader changes, oldest first, with the names in `members`.
    #[must_use]
    pub fn leader_changes(&self, members: &[pb::Member]) -> Vec<LeaderChange> {
        let elections = self.recorder.lock().elections();
        let named = |election| with_current_names(election, members);
        elections.into_iter().map(named).collect()
    }

    /// Returns the step in seconds, and the metrics of the `span_s` seconds before `end`, oldest first.
    #[must_use]
    pub fn points(&self, end: Timestamp, span_s: u64) -> (u32, Vec<HistoryPoint>) {
        // Merging is slow, and the replica thread takes this lock, so it is released first.
        let selection = self.recorder.lock().select(end.unsigned_s(), span_s);
        selection.finish()
    }

    /// Returns the metrics of the last full second.
    #[must_use]
    pub fn latest(&self) -> HistoryPoint {
        self.recorder.lock().latest().clone()
    }

    /// Returns the last full second in the form that peers receive.
    #[must_use]
    pub fn latest_slot(&self) -> SlotData {
        self.recorder.lock().latest_slot()
    }

    /// Stores a point that a peer has sent.
    pub fn add_peer_point(&self, peer: MemberId, slot: &SlotData) {
        self.recorder.lock().peers.push(peer, slot);
    }

    /// Updates the name and the connection state of a peer. The minutes around a lost connection are preserved.
    pub fn set_peer_status(&self, peer: MemberId, name: &str, is_connected: bool, now: Timestamp) {
        self.recorder
            .lock()
            .peers
            .set_status(peer, name, is_connected, now.unsigned_s());
    }

    /// Returns the copies of the peers' points in the same span as [`Self::points`], without those before
    /// `since`. Of the peers in `reachable`, returns only the minutes before their earlier failures.
    #[must_use]
    pub fn peer_histories(
        &self,
        end: Timestamp,
        span_s: u64,
        since: Timestamp,
        reachable: &[u64],
    ) -> Vec<PeerHistory> {
        let (end_s, since_s) = (end.unsigned_s(), since.unsigned_s());

        // As in `points`, the lock is released before the merge.
        let selections = self
            .recorder
            .lock()
            .peers
            .select(end_s, span_s, since_s, reachable);
        selections.into_iter().map(PeerSelection::finish).collect()
    }

    /// Returns the requests, errors and watchers of all members, from the points that the peers have sent.
    #[must_use]
    pub fn cluster_activity(&self) -> ClusterActivity {
        self.recorder.lock().cluster_activity()
    }
}
