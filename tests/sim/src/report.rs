//! Run statistics, and one-line formatting of calls.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_oracle::history::{Reply, Request};

use crate::client::{ClientOp, Outcome};
use crate::config::Fault;

/// Statistics of one or several runs.
#[derive(Clone, Debug, Default)]
pub struct RunStats {
    pub seeds: u64,
    /// Calls that received a response.
    pub completed: u64,
    /// Calls that a member rejected.
    pub rejected: u64,
    /// Calls with an unknown outcome.
    pub unknown: u64,
    /// Events of the simulation.
    pub events: u64,
    /// Messages sent between members.
    pub messages: u64,
    /// Messages lost by the network.
    pub lost: u64,
    /// Messages that failed the receiver's validation.
    pub rejected_messages: u64,
    /// Successful member starts.
    pub starts: u64,
    /// Faults, by kind.
    pub faults: BTreeMap<Fault, u64>,
    /// Network partitions.
    pub cuts: u64,
    /// Members whose files were found to be corrupt.
    pub corrupt_members: u64,
    /// Logs that were repaired at a start.
    pub repairs: u64,
    /// Starts with a log that may have lost entries.
    pub log_losses: u64,
    /// Runs that ended in the stall that `guarantees.md` lists as a limit.
    pub known_stalls: u64,
    /// Reverted members that were fenced.
    pub fenced: u64,
    /// Faults during which the cluster had to make progress.
    pub lasting_faults: u64,
    /// Clusters that declared hosts have created.
    pub formed: u64,
    /// Declared hosts that have replaced their former member.
    pub swapped: u64,
    /// Requested membership changes.
    pub changes: u64,
    /// Members that learned of their removal.
    pub removed: u64,
    /// Snapshots sent.
    pub snapshots: u64,
    /// Snapshots installed.
    pub installs: u64,
    /// Entries that leaders read back from their logs.
    pub entries_read: u64,
    /// Feature level increases.
    pub level_increases: u64,
    /// Members that stopped because their build was too old.
    pub unsupported: u64,
    /// Terms that had a leader.
    pub elections: u64,
    /// Entries that were applied.
    pub entries: u64,
    /// Events received by watchers.
    pub watched: u64,
    /// Keys for which the linearizability search hit its step limit.
    pub inconclusive_keys: u64,
    pub virtual_ms: u64,
}

impl RunStats {
    pub(crate) fn count(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Unknown => self.unknown += 1,
            Outcome::Rejected(_) => self.rejected += 1,
            _ => self.completed += 1,
        }
    }

    pub(crate) fn fault(&mut self, fault: Fault) {
        *self.faults.entry(fault).or_default() += 1;
    }

    /// Adds another run.
    pub fn add(&mut self, other: &Self) {
        for (total, count) in [
            (&mut self.seeds, other.seeds),
            (&mut self.completed, other.completed),
            (&mut self.rejected, other.rejected),
            (&mut self.unknown, other.unknown),
            (&mut self.events, other.events),
            (&mut self.messages, other.messages),
            (&mut self.lost, other.lost),
            (&mut self.rejected_messages, other.rejected_messages),
            (&mut self.starts, other.starts),
            (&mut self.cuts, other.cuts),
            (&mut self.corrupt_members, other.corrupt_members),
            (&mut self.repairs, other.repairs),
            (&mut self.log_losses, other.log_losses),
            (&mut self.known_stalls, other.known_stalls),
            (&mut self.fenced, other.fenced),
            (&mut self.lasting_faults, other.lasting_faults),
            (&mut self.formed, other.formed),
            (&mut self.swapped, other.swapped),
            (&mut self.changes, other.changes),
            (&mut self.removed, other.removed),
            (&mut self.snapshots, other.snapshots),
            (&mut self.installs, other.installs),
            (&mut self.entries_read, other.entries_read),
            (&mut self.level_increases, other.level_increases),
            (&mut self.unsupported, other.unsupported),
            (&mut self.elections, other.elections),
            (&mut self.entries, other.entries),
            (&mut self.watched, other.watched),
            (&mut self.inconclusive_keys, other.inconclusive_keys),
            (&mut self.virtual_ms, other.virtual_ms),
        ] {
            *total += count;
        }
        for (fault, times) in &other.faults {
            *self.faults.entry(*fault).or_default() += times;
        }
    }
}

impl fmt::Display for RunStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |kinds: &[Fault]| -> u64 { kinds.iter().filter_map(|k| self.faults.get(k)).sum() };
        write!(
            f,
            "{} seeds, {} s of virtual time, {} events\n\
             calls: {} completed, {} rejected, {} unknown; {} watch events\n\
             members: {} starts, {} power failures, {} cluster-wide, {} kills, {} pauses, \
             {} changes requested, {} removed\n\
             formation: {} clusters created, {} hosts swapped\n\
             network: {} messages, {} lost, {} partitions, {} rejected\n\
             disks: {} slow, {} stalled, {} sync errors, {} full, {} with flipped bits, {} corrupt members\n\
             files: {} logs repaired, {} starts with a possible loss, {} members fenced; {} lasting faults\n\
             raft: {} terms with a leader, {} entries applied, {} read back, {} snapshots sent, {} installed\n\
             upgrades: {} upgrades, {} rollbacks, {} level increases, {} exits of outdated builds\n\
             {} keys with an inconclusive linearizability check; {} runs with the known stall",
            self.seeds,
            self.virtual_ms / 1000,
            self.events,
            self.completed,
            self.rejected,
            self.unknown,
            self.watched,
            self.starts,
            of(&[Fault::Crash]),
            of(&[Fault::CrashAll]),
            of(&[Fault::Kill]),
            of(&[Fault::Pause]),
            self.changes,
            self.removed,
            self.formed,
            self.swapped,
            self.messages,
            self.lost,
            self.cuts,
            self.rejected_messages,
            of(&[Fault::SlowDisk]),
            of(&[Fault::StallDisk]),
            of(&[Fault::SyncError]),
            of(&[Fault::FullDisk]),
            of(&[Fault::BitFlip]),
            self.corrupt_members,
            self.repairs,
            self.log_losses,
            self.fenced,
            self.lasting_faults,
            self.elections,
            self.entries,
            self.entries_read,
            self.snapshots,
            self.installs,
            of(&[Fault::Upgrade]),
            of(&[Fault::Rollback]),
            self.level_increases,
            self.unsupported,
            self.inconclusive_keys,
            self.known_stalls,
        )
    }
}

/// Formats a request as one line.
pub(crate) fn format_op(client_op: &ClientOp) -> String {
    let text = |bytes: &bytes::Bytes| String::from_utf8_lossy(bytes).into_owned();
    match client_op {
        ClientOp::Keys(Request::Range(r)) => {
            let kind = if r.serializable { "serializable " } else { "" };
            let end = if r.range_end.is_empty() {
                String::new()
            } else {
                format!("..{}", text(&r.range_end))
            };

            let at = if r.revision > 0 {
                format!(" at {}", r.revision)
            } else {
                String::new()
            };
            format!("{kind}get {}{end}{at}", text(&r.key))
        }
        ClientOp::Keys(Request::Put(r)) => {
            let lease = if r.lease == 0 {
                String::new()
            } else {
                format!(" lease {}", r.lease)
            };
            format!("put {}={}{lease}", text(&r.key), text(&r.value))
        }
        ClientOp::Keys(Request::DeleteRange(r)) => {
            format!("delete {}..{}", text(&r.key), text(&r.range_end))
        }
        ClientOp::Keys(Request::Txn(r)) => format!(
            "txn of {} compares, {} and {} operations",
            r.compare.len(),
            r.success.len(),
            r.failure.len()
        ),
        other => format!("{other:?}"),
    }
}

/// Formats an outcome as one line.
pub(crate) fn format_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Keys(reply) => {
            let rest = match reply {
                Reply::Range(r) => r
                    .kvs
                    .iter()
                    .map(|kv| {
                        format!(
                            " {}={}",
                            String::from_utf8_lossy(&kv.key),
                            String::from_utf8_lossy(&kv.value)
                        )
                    })
                    .collect(),
                Reply::DeleteRange(r) => format!(" {} deleted", r.deleted),
                Reply::Txn(r) => format!(" succeeded {}", r.succeeded),
                Reply::Put(_) => String::new(),
            };
            format!("@{}{rest}", reply.revision())
        }
        other => format!("{other:?}"),
    }
}
