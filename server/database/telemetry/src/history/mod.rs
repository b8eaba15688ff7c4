//! Metrics history for the console: one point per second for ten minutes, per ten seconds for six hours, and per minute
//! for two weeks, plus the recent leader changes, the [`availability`] journal and copies of the peers' points.
//!
//! The history is kept in memory and in a fixed-size file, so a restart leaves only a gap for the downtime. Errors in
//! that file never prevent the member from starting.
//!
//! Start reading at [`History`]. A [`Sampler`] adds a point every second, and a [`HistoryWriter`] saves them.

pub mod availability;
mod copy_files;
mod election_slot;
mod file;
mod interval;
mod leader_changes;
mod member_copy;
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
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_admin_api::availability::HostAvailability;
use kvorum_admin_api::{ClusterActivity, HistoryPoint, LeaderChange};
use kvorum_core::MemberId;
use kvorum_core::replica::LeaderElection;
use kvorum_proto::etcdserverpb as pb;
use kvorum_storage::{Disk, SlotData};
use kvorum_types::Timestamp;
use parking_lot::Mutex;

use availability::{
    AvailabilityRecord, ClusterView, Moment, Pause, PreviousRun, Testimony, Tracker, find_outages,
};
use leader_changes::with_current_names;
use peer_copies::PeerSelection;
use recorder::Recorder;

pub use interval::Gauges;
pub use member_copy::StoredPoints;
pub use peer_copies::PeerHistory;
pub use point_slot::FORMAT_VERSION;
pub use process_usage::resident_bytes;
pub use requests::{RequestCounters, RequestType};
pub use sampler::{PeerTraffic, Sampler};
pub use writer::HistoryWriter;

/// Recorded metrics and leader changes of a member, and copies of its peers' points.
#[derive(Debug)]
pub struct History {
    recorder: Mutex<Recorder>,
    /// Locked before `recorder`, which stores its journal.
    availability: Mutex<Tracker>,
    /// Client requests of each I/O thread since the last sample.
    requests: Mutex<Vec<Arc<RequestCounters>>>,
    saves_copies: AtomicBool,
}

impl History {
    /// Reads the history file, and returns the history with its writer. A missing or corrupt file gives an empty history.
    ///
    /// `last_log_write` is the time of the previous run's last write to the Raft log, which helps to date a crash.
    #[must_use]
    pub fn open(disk: &Arc<dyn Disk>, last_log_write: Option<Timestamp>) -> (Self, HistoryWriter) {
        let (recorder, file) = Recorder::open(disk);
        let previous = PreviousRun {
            last_sample: Timestamp::from_unsigned_s(recorder.last_unix_s()),
            last_log_write,
        };

        let history = Self {
            availability: Mutex::new(Tracker::open(recorder.journal(), previous)),
            recorder: Mutex::new(recorder),
            requests: Mutex::default(),
            saves_copies: AtomicBool::new(false),
        };

        // The tracker has dated the end of the previous run by the Raft log, which this run is about to change. If the write
        // fails, the writer repeats it and logs the error.
        history.track(|_| ());
        let recorder = history.recorder.lock();
        if let Some(file) = file.as_ref().filter(|_| recorder.has_new_event()) {
            let _ = file.write(file::FIRST_JOURNAL, recorder.journal());
        }
        drop(recorder);

        (history, HistoryWriter::new(Arc::clone(disk), file))
    }

    /// Creates the request counters of one I/O thread. They are sampled for as long as the member lives.
    #[must_use]
    pub fn new_request_counters(&self) -> Arc<RequestCounters> {
        let counters = Arc::default();
        self.requests.lock().push(Arc::clone(&counters));
        counters
    }

    /// Records and logs an election, unless it is already known.
    pub fn record_election(&self, election: LeaderElection, members: &[pb::Member], now: Moment) {
        self.track(|tracker| tracker.record_election(election.term.0, now));

        let recorded = leader_changes::to_record(election);
        if !self.recorder.lock().push_election(&recorded) {
            return;
        }

        let is_restarting = self.availability.lock().is_restarting();
        let own_view = Testimony {
            records: vec![(String::new(), self.availability(now))],
            voters: usize::MAX,
            now: now.time,
        };
        let pause = find_outages(&own_view, &[]).pending.pop();

        let change = with_current_names(recorded, members);
        let term = change.term;
        let explanation = leader_changes::explain_locally(change, is_restarting, pause.as_ref());
        tracing::info!(term, explanation, "leader changed");
    }

    /// Keeps the leader changes that this member has missed, so that they outlast the members that have seen them.
    pub fn adopt_leader_changes(&self, changes: Vec<LeaderChange>) {
        // The leader reports the latest election itself, and this member then logs it.
        let mut recorder = self.recorder.lock();
        let latest_term = recorder.elections().last().map_or(0, |last| last.term);
        let is_missed = |change: &LeaderChange| {
            change.term < latest_term && latest_term - change.term < file::ELECTIONS as u64
        };

        for change in changes.into_iter().filter(is_missed) {
            recorder.push_election(&leader_changes::from_peer(change));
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

    /// Returns when this member did not see the cluster work, and the downtime of hosts.
    #[must_use]
    pub fn availability(&self, now: Moment) -> AvailabilityRecord {
        self.availability.lock().record(now)
    }

    /// Returns the term in which this run first saw the cluster work, and when that was by the present clock; `None` unless
    /// this member was restarted a few minutes ago.
    #[must_use]
    pub fn resumption(&self, now: Moment) -> Option<(u64, Timestamp)> {
        self.availability.lock().resumption(now)
    }

    /// Forgets this member's gaps until a time, because the outages in them are among the `recorded` ones.
    pub fn settle_outages(&self, recorded: &[Pause], until: Timestamp, now: Moment) {
        self.track(|tracker| tracker.settle(recorded, until, now));
    }

    /// Lets a new member take over what the others know about the hosts. No outage may be pending, because the member
    /// then vouches for the time before it joined.
    pub fn inherit_hosts(&self, hosts: &[HostAvailability]) {
        self.track(|tracker| tracker.inherit(hosts));
    }

    /// Returns a number that changes whenever this member has seen something that may be an outage; 0 once that is settled.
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

    /// Like [`Self::points`], but from the copy of a peer.
    #[must_use]
    pub fn peer_points(
        &self,
        peer: MemberId,
        end: Timestamp,
        span_s: u64,
    ) -> (u32, Vec<HistoryPoint>) {
        let selection = self
            .recorder
            .lock()
            .peers
            .select_one(peer, end.unsigned_s(), span_s);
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

    /// Returns the points of a `peer`, or this member's own, since a time, for another member to import.
    #[must_use]
    pub fn export_points(&self, peer: Option<MemberId>, since_unix_s: u64) -> StoredPoints {
        let recorder = self.recorder.lock();
        let copies = recorder.peers.members();
        let (name, mut rings) = match peer {
            Some(peer) => recorder.peers.export(peer, since_unix_s),
            None => (String::new(), recorder.own_points(since_unix_s)),
        };
        drop(recorder);

        if peer.is_none() {
            rings = member_copy::condense(rings);
        }
        StoredPoints {
            name,
            rings: member_copy::encode_rings(&rings),
            copies,
        }
    }

    /// Completes the copy of a `peer`, or this member's own points.
    pub fn import_points(&self, peer: Option<MemberId>, points: &StoredPoints) {
        let rings = member_copy::decode_rings(&points.rings);

        let mut recorder = self.recorder.lock();
        match peer {
            Some(peer) => recorder.peers.complete(peer, &points.name, &rings),
            None => recorder.complete(&rings),
        }
    }

    /// Lets the writer save the copies of the peers' points. Their files require feature level 4.
    pub fn save_copies(&self) {
        self.saves_copies.store(true, Ordering::Relaxed);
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
