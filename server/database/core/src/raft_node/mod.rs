//! Raft node: accepts proposals and returns log batches and committed entries.
//!
//! Only this module uses the types of the Raft library. Log batches are written while the node continues (asynchronous
//! ready); messages that depend on their durability wait for `on_persisted`.
//!
//! Start reading at [`RaftNode::ready`]. `mem_storage` holds the log tail, `catch_up` and `snapshot` serve peers that
//! are behind, `conf_change` handles membership, and `message_check` validates input from peers.

mod arbiter;
mod catch_up;
mod conf_change;
mod convert;
mod error;
mod evicted;
mod flow_control;
mod mem_storage;
mod message_check;
mod message_kind;
mod pre_vote;
mod snapshot;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::kvorumpb::{self, RaftMessage};
use prost::Message as _;
use raft::eraftpb::{Message, MessageType};
use raft::{Config, RawNode, ReadOnlyOption, StateRole};

use crate::error::Error;
use crate::mutants::{self, Mutant};
use crate::raft_log::{Entry, HardState, LogBatch};
use crate::types::{Index, MemberId, Term};
use conf_change::Removal;
use mem_storage::MemStorage;

pub use conf_change::{PeerProgress, decode_member_change, encode_member_change};
pub use convert::{decode_conf_state, encode_conf_state, sole_voter};
pub use error::{MessageError, RaftStateError};
pub use mem_storage::RaftStart;
pub(crate) use message_kind::MessageKind;
pub use snapshot::SnapshotMetadata;

/// Target size of an entry, in bytes. Larger entries would delay others. A larger request gets its own entry.
const ENTRY_BYTES: usize = 256 << 10;
/// Maximum size of the entries in one message to a peer, in bytes.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of unacknowledged messages with entries to one peer.
const INFLIGHT_MESSAGES_MAX: usize = 256;

/// Options of a Raft node.
#[derive(Clone, Copy, Debug)]
pub struct RaftNodeOptions {
    /// ID of this member.
    pub id: u64,
    /// Minimum number of ticks without a leader before an election.
    pub election_ticks: usize,
    /// Number of ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// Seed of the random election timeouts, which are reproducible for the same history.
    pub seed: u64,
}

/// Leader and term as known to this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// ID of the leader, 0 for none.
    pub leader: u64,
    /// Current term.
    pub term: Term,
    /// True if this member is the leader.
    pub is_leader: bool,
}

/// Work to be done after a step.
#[derive(Debug, Default)]
pub struct Ready {
    /// Log batches to write, in order. Report each with `on_persisted`.
    pub log_batches: Vec<LogBatch>,
    /// Entries to apply, in order. Report them with `on_applied`.
    pub committed: Vec<Entry>,
    /// Messages to send now.
    pub messages: Vec<RaftMessage>,
    /// Messages to peers that need a snapshot. Send each after the snapshot itself has arrived.
    pub snapshots: Vec<RaftMessage>,
    /// Snapshot that replaces log and state. Report it with `on_installed`.
    pub install: Option<SnapshotMetadata>,
    /// Confirmed reads: context, and the index that must be applied first.
    pub reads: Vec<(Vec<u8>, Index)>,
    /// New leader and term, if they changed.
    pub leadership: Option<Leadership>,
}

/// Raft node of one member, with the log tail in memory.
pub struct RaftNode {
    raw: RawNode<MemStorage>,
    /// Messages that must not be sent before a log batch is durable, by batch number.
    held_messages: BTreeMap<u64, Vec<Message>>,
    /// Hard state to write with the next log batch.
    hard_state: Option<HardState>,
    /// Previous hard state, for `assert_hard_state_advances`.
    checked_hard_state: HardState,
    reported_leadership: Leadership,
    is_sole_voter: bool,
    /// Number of the last batch returned for writing.
    last_batch: u64,
    /// Number of the last durable batch.
    durable_batch: u64,
    /// Snapshot being installed, with the batch number that it replaces.
    installing: Option<(u64, SnapshotMetadata)>,
    seed: u64,
    removal: Option<Removal>,
    /// Index of the latest applied configuration change whose commit is not written yet.
    conf_changed_at: Option<u64>,
    /// Last commit index returned for writing.
    saved_commit: u64,
    /// Term and role for which the election timeout was randomized.
    randomized_for: Option<(u64, StateRole)>,
    /// True while entries are being read from the log on disk.
    is_reading: bool,
    arbiters: BTreeSet<MemberId>,
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode")
            .field("leadership", &self.reported_leadership)
            .field("voters", &self.voters())
            .field("committed", &self.committed())
            .field("last", &self.raw.raft.raft_log.last_index())
            .field("removal", &self.removal)
            .field("progress", &self.progress())
            .finish_non_exhaustive()
    }
}

impl RaftNode {
    /// Creates a node from recovered state.
    ///
    /// # Errors
    /// Returns an error if the recovered state is inconsistent.
    pub fn new(options: RaftNodeOptions, start: RaftStart) -> Result<Self, RaftStateError> {
        let config = Config {
            id: options.id,
            election_tick: options.election_ticks,
            max_election_tick: arbiter::TIMEOUT_FACTOR * options.election_ticks,
            heartbeat_tick: options.heartbeat_ticks,
            applied: start.applied.0,
            max_size_per_msg: MESSAGE_BYTES_MAX as u64,
            max_inflight_msgs: INFLIGHT_MESSAGES_MAX,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            max_committed_size_per_ready: 4 << 20,
            ..Config::default()
        };
        config.validate()?;

        let is_sole_voter = sole_voter(&start.conf_state) == Some(options.id);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, MemStorage::new(start)?, &logger)?;
        let mut node = Self {
            checked_hard_state: convert::hard_state(&raw.raft.hard_state()),
            raw,
            held_messages: BTreeMap::new(),
            hard_state: None,
            reported_leadership: Leadership::default(),
            is_sole_voter,
            last_batch: 0,
            durable_batch: 0,
            installing: None,
            seed: options.seed,
            removal: None,
            conf_changed_at: None,
            saved_commit: 0,
            randomized_for: None,
            is_reading: false,
            arbiters: BTreeSet::new(),
        };
        node.randomize_election_timeout();
        Ok(node)
    }

    /// Derives the randomized election timeout from the seed. The Raft library draws it from a thread-local generator
    /// whenever term or role change, which would make simulations irreproducible.
    fn randomize_election_timeout(&mut self) {
        let raft = &mut self.raw.raft;
        let term_and_role = (raft.term, raft.state);
        if self.randomized_for == Some(term_and_role) {
            return;
        }

        self.randomized_for = Some(term_and_role);
        let minimum = raft.election_timeout();
        let mixed = mix(self.seed ^ mix(raft.id ^ mix(raft.term << 2 | raft.state as u64)));
        let extra = usize::try_from(mixed % minimum as u64).unwrap_or(0);
        let ticks = if self.arbiters.contains(&MemberId(raft.id)) {
            arbiter::election_ticks(minimum, extra)
        } else {
            minimum + extra
        };
        raft.set_randomized_election_timeout(ticks);
    }

    /// Returns `true` if this member is the only voter and forms the quorum by itself.
    #[must_use]
    pub fn is_sole_voter(&self) -> bool {
        self.is_sole_voter
    }

    /// Advances the time by one tick. A sole voter campaigns immediately. Other members campaign only if `may_campaign`
    /// is set and no snapshot is being installed.
    pub fn tick(&mut self, may_campaign: bool) {
        let is_leader = self.raw.raft.state == StateRole::Leader;

        // A sole voter becomes leader immediately, for which Raft requires a durable log.
        let durable = self.is_log_durable();
        if self.is_sole_voter && !is_leader && durable {
            // Fails only if a campaign is already in progress.
            let _campaigning = self.raw.campaign();
        }

        let may_campaign =
            may_campaign && !self.is_installing() && (durable || !self.is_sole_voter);
        if is_leader || may_campaign {
            self.raw.tick();
        }

        self.randomize_election_timeout();
    }

    /// Sends heartbeats without advancing the time, if this member is the leader.
    pub fn send_heartbeats(&mut self) {
        self.raw.ping();
    }

    /// Returns `true` if all entries of the log are synced.
    #[must_use]
    pub fn is_log_durable(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.persisted == log.last_index()
    }

    /// Returns `true` if a quorum has synced entries that this member has not.
    #[must_use]
    pub fn has_unsynced_commits(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.committed > log.persisted
    }

    /// Validates a message from a peer and passes it to Raft.
    ///
    /// # Errors
    /// Returns an error, without changing any state, if the message fails validation.
    pub fn step(&mut self, message: RaftMessage) -> Result<(), MessageError> {
        message_check::check(&self.raw, self.is_installing(), &message)?;
        if self.must_ignore(&message) {
            return Ok(());
        }

        self.observe_commit(&message);
        self.limit_inflight(&message);
        let message = convert::raft_message(message)?;
        if message.msg_type == MessageType::MsgReadIndex
            && self.leads_majority_with(MemberId(message.from))
        {
            self.step_confirmed_read(message);
        } else {
            self.step_with_flow_control(message);
        }
        self.randomize_election_timeout();
        Ok(())
    }

    /// Records that a message could not be delivered. Raft probes the peer before it sends more.
    pub fn report_unreachable(&mut self, peer: MemberId) {
        self.raw.report_unreachable(peer.0);
    }

    /// Returns the current leader and term.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        let raft = &self.raw.raft;
        Leadership {
            leader: raft.leader_id,
            term: Term(raft.term),
            is_leader: raft.state == StateRole::Leader,
        }
    }

    /// Returns the commit index.
    #[must_use]
    pub fn committed(&self) -> Index {
        Index(self.raw.raft.raft_log.committed)
    }

    /// Returns the index and term of the last log entry, which may not be durable yet.
    #[must_use]
    pub fn last_entry(&self) -> (Index, Term) {
        let log = &self.raw.raft.raft_log;
        (Index(log.last_index()), Term(log.last_term()))
    }

    /// Returns `true` if the log has no entry after the initial state of a cluster, which is entry 1.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.raw.raft.raft_log.last_index() <= 1
    }

    /// Returns `true` if the log is not [empty](Self::is_empty), and would not be after a power failure either.
    #[must_use]
    pub fn has_synced_entries(&self) -> bool {
        self.raw.raft.raft_log.persisted > 1
    }

    /// Proposes commands in as few entries as possible. `unix_ms` is the time that their changes record.
    ///
    /// # Errors
    /// Returns an error if this member is not the leader. In that case, no command was proposed.
    pub fn propose(
        &mut self,
        mut commands: Vec<kvorumpb::Command>,
        unix_ms: i64,
    ) -> Result<(), Error> {
        if self.raw.raft.state != StateRole::Leader {
            return Err(if self.raw.raft.leader_id == 0 {
                Error::NoLeader
            } else {
                Error::NotLeader
            });
        }

        while !commands.is_empty() {
            let rest = commands.split_off(first_entry_len(&commands));
            self.propose_batch(&kvorumpb::EntryBatch {
                commands,
                unix_ms: Some(unix_ms),
            })?;
            commands = rest;
        }

        Ok(())
    }

    fn propose_batch(&mut self, batch: &kvorumpb::EntryBatch) -> Result<(), Error> {
        let proposed = self.raw.propose(Vec::new(), batch.encode_to_vec());
        proposed.map_err(|_| Error::NoLeader)
    }

    /// Requests the index that a linearizable read must wait for. Never reuse `context`: raft-rs 0.7 may confirm a read
    /// with the responses to an older one that had the same context (etcd #20418).
    pub fn read_index(&mut self, context: Vec<u8>) {
        if !self.is_removed_leader() {
            self.raw.read_index(context);
        }
    }

    /// Returns `true` if this leader has committed an entry of its own term. Its commit index may be outdated before
    /// that.
    #[must_use]
    pub fn has_committed_in_term(&self) -> bool {
        self.raw.raft.state == StateRole::Leader && self.raw.raft.commit_to_current_term()
    }

    /// Returns `true` if this leader has committed an entry of its term, and no other can be elected without it or `peer`.
    #[must_use]
    pub fn leads_majority_with(&self, peer: MemberId) -> bool {
        let raft = &self.raw.raft;
        let pair = [raft.id, peer.0].into_iter().collect();
        self.has_committed_in_term() && !self.is_removed_leader() && raft.prs().has_quorum(&pair)
    }

    /// Responds to a follower's read without a round of heartbeats. The follower completes the majority itself, because it
    /// drops the response if it has reached a later term.
    fn step_confirmed_read(&mut self, request: Message) {
        // In the library, this option only skips the round. No lease is involved.
        self.raw.raft.read_only.option = ReadOnlyOption::LeaseBased;
        self.step_with_flow_control(request);
        self.raw.raft.read_only.option = ReadOnlyOption::Safe;
    }

    /// Returns `true` during a leadership transfer. Raft rejects proposals during that time.
    #[must_use]
    pub fn is_transferring_leadership(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Releases the messages that waited for batches up to `number`.
    fn release(&mut self, number: u64, out: &mut Ready) {
        assert!(
            number <= self.durable_batch,
            "no vote or acknowledgment is sent before its sync"
        );

        while let Some(entry) = self.held_messages.first_entry() {
            if *entry.key() > number {
                break;
            }
            let messages = entry.remove();
            queue_messages(messages, out);
        }
    }

    /// Records that all batches up to `number` are durable, and collects what depended on them.
    ///
    /// # Panics
    /// Panics if no such batch was returned.
    pub fn on_persisted(&mut self, number: u64, ready: &mut Ready) {
        assert!(
            number <= self.last_batch,
            "batch {number} was never written"
        );
        self.durable_batch = self.durable_batch.max(number);
        self.raft_persisted(number);
        self.release(number, ready);
        self.randomize_election_timeout();
    }

    fn raft_persisted(&mut self, number: u64) {
        if !self.is_removed_leader() {
            self.raw.on_persist_ready(number);
        }
    }

    /// Asserts that term and commit index never decrease, and that a vote is final within its term.
    fn assert_hard_state_advances(&mut self) {
        let now = self.hard_state();
        let before = std::mem::replace(&mut self.checked_hard_state, now);
        let keeps_vote = now.term > before.term || before.vote == 0 || now.vote == before.vote;
        assert!(
            now.term >= before.term && now.commit >= before.commit && keeps_vote,
            "{now:?} follows {before:?}"
        );
    }

    /// Collects pending work. Returns `false` if there is none.
    pub fn ready(&mut self, out: &mut Ready) -> bool {
        let saved = self.write_conf_commit(out);
        if !self.raw.has_ready() {
            return saved;
        }

        let mut rd = self.raw.ready();
        let number = rd.number();
        self.assert_hard_state_advances();
        let leadership = self.leadership();
        if self.reported_leadership != leadership {
            self.reported_leadership = leadership;
            out.leadership = Some(leadership);
        }

        if let Some(hs) = rd.hs()
            && !mutants::on(Mutant::LostHardState)
        {
            self.hard_state = Some(convert::hard_state(hs));
        }

        // A sole voter sends entries to learners only once they are durable: after a crash it may use the same term
        // for other entries, while the learners would keep the old ones. No commit waits for the learners.
        let is_delayed = |m: &Message| self.is_sole_voter && m.msg_type == MessageType::MsgAppend;
        let (delayed, immediate): (Vec<_>, Vec<_>) =
            rd.take_messages().into_iter().partition(is_delayed);
        queue_messages(immediate, out);
        for read in rd.take_read_states() {
            out.reads.push((read.request_ctx, Index(read.index)));
        }

        out.committed
            .extend(rd.take_committed_entries().into_iter().map(convert::entry));
        // Votes and acknowledgments promise that state survives a crash, so they wait for the log. The Raft library
        // would also hold back heartbeat responses; sending them now keeps a slow disk from delaying reads.
        let held = rd.take_persisted_messages();
        let (mut held, unconditional): (Vec<_>, Vec<_>) =
            held.into_iter().partition(promises_durability);
        queue_messages(unconditional, out);
        held.extend(delayed);
        self.take_snapshot(number, rd.snapshot(), out);

        let entries = rd.take_entries();
        self.raw.mut_store().append(&entries);
        let entries: Vec<Entry> = entries.into_iter().map(convert::entry).collect();

        // A change of only the commit index is not worth a sync: it can be relearned, and the next batch includes it.
        let must_write = rd.must_sync() && out.install.is_none();
        if must_write {
            let hard_state = self.hard_state.take();
            self.saved_commit = hard_state.map_or(self.saved_commit, |hs| hs.commit);
            out.log_batches.push(LogBatch {
                number,
                entries,
                hard_state,
            });
            self.last_batch = number;
        }

        // Wait for the last batch even if this round wrote nothing: a response may cover entries of an earlier round.
        if !held.is_empty() {
            self.held_messages
                .entry(self.last_batch)
                .or_default()
                .extend(held);
        }

        self.raw.advance_append_async(rd);
        if mutants::on(Mutant::ReplyBeforeSync) {
            self.durable_batch = self.last_batch;
            self.raft_persisted(number);
        }

        // No write is in progress, so no `on_persisted` call will follow. Release the held messages now.
        if self.durable_batch >= self.last_batch && self.installing.is_none() {
            self.release(self.last_batch, out);
            if !must_write {
                self.raft_persisted(number);
            }
        }

        true
    }

    /// Asserts that an entry is the next one to apply. Applying it acknowledges its writes.
    pub(crate) fn assert_applicable(&self, entry: &Entry, applied: Index) {
        let log = &self.raw.raft.raft_log;
        assert_eq!(entry.index, applied.0 + 1, "entries are applied in order");
        assert!(
            entry.index <= log.committed,
            "only committed entries are applied"
        );

        assert!(
            entry.index <= log.persisted,
            "no entry is acknowledged before it is synced"
        );
    }

    /// Records that the entries up to `index` are applied.
    pub fn on_applied(&mut self, index: Index) {
        self.raw.advance_apply_to(index.0);
    }
}

/// Returns `true` for messages that promise durable state and must therefore wait for the log. Heartbeats, pre-votes
/// and ReadIndex messages promise nothing. (Raft paper, 5.2 and 5.3)
fn promises_durability(message: &Message) -> bool {
    if mutants::on(Mutant::VoteBeforeSync)
        && message.msg_type == MessageType::MsgRequestVoteResponse
    {
        return false;
    }

    !matches!(
        message.msg_type,
        MessageType::MsgHeartbeat
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgReadIndex
            | MessageType::MsgReadIndexResp
    )
}

/// Returns how many of these commands fit into one entry, at least one.
fn first_entry_len(commands: &[kvorumpb::Command]) -> usize {
    let mut bytes = 0;
    let fits = |command: &&kvorumpb::Command| {
        bytes += command.encoded_len();
        bytes <= ENTRY_BYTES
    };
    commands.iter().take_while(fits).count().max(1)
}

fn queue_messages(messages: Vec<Message>, out: &mut Ready) {
    for message in messages {
        if message.msg_type == MessageType::MsgSnapshot {
            out.snapshots.push(convert::message(message));
        } else {
            out.messages.push(convert::message(message));
        }
    }
}

/// Mixes the bits of a number. (final step of SplitMix64, Steele et al. 2014)
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}
