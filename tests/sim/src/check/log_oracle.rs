//! Checks Raft's safety properties by recording every entry that any member has logged or applied.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_core::raft_log::Entry;

use crate::check::{Checked, fail};

/// An entry that at least one member has applied.
#[derive(Clone, Debug)]
pub(crate) struct Applied {
    pub(crate) term: u64,
    pub(crate) data: Bytes,
    pub(crate) is_normal: bool,
    /// Time at which the first member applied it.
    pub(crate) at_us: u64,
}

/// An entry of a member's log.
#[derive(Clone, Debug)]
struct LoggedEntry {
    term: u64,
    data: Bytes,
    is_normal: bool,
}

/// Copy of a member's log, as submitted for writing.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShadowLog {
    /// Last index that is in the state and no longer in the log.
    base: u64,
    entries: BTreeMap<u64, LoggedEntry>,
}

impl ShadowLog {
    pub(crate) fn new(base: u64) -> Self {
        Self {
            base,
            entries: BTreeMap::new(),
        }
    }

    fn last(&self) -> u64 {
        self.entries
            .keys()
            .next_back()
            .copied()
            .unwrap_or(self.base)
    }
}

/// Global view of the logs of all members.
#[derive(Debug, Default)]
pub(crate) struct LogOracle {
    /// Payload hash of each entry that was persisted or sent, by index and term.
    entries: BTreeMap<(u64, u64), u64>,
    pub(crate) applied: BTreeMap<u64, Applied>,
    leaders: BTreeMap<u64, u64>,
    shadows: BTreeMap<u64, ShadowLog>,
    digests: BTreeMap<u64, (u64, u64)>,
    /// Index of the bootstrap state, which precedes the first applied entry.
    pub(crate) first: u64,
    /// Reverted members, whose history is no longer the cluster's.
    pub(crate) ignored: BTreeSet<u64>,
}

impl LogOracle {
    /// Records the log that a member recovered at startup.
    pub(crate) fn recovered(&mut self, member: u64, base: u64, entries: &[Entry]) -> Checked {
        self.shadows.insert(member, ShadowLog::new(base));
        self.appended(member, entries)?;
        self.known(member, entries.iter().map(|e| (e.index, e.term, &e.data)))
    }

    /// Records that a member installed a snapshot.
    pub(crate) fn installed(&mut self, member: u64, index: u64) {
        self.shadows.insert(member, ShadowLog::new(index));
    }

    /// Records entries that a member submitted for writing.
    pub(crate) fn appended(&mut self, member: u64, entries: &[Entry]) -> Checked {
        let shadow = self.shadows.entry(member).or_default();
        for entry in entries {
            if entry.index <= shadow.base {
                continue;
            }
            if entry.index > shadow.last() + 1 {
                return fail(format!(
                    "member {member} has entry {} after {}",
                    entry.index,
                    shadow.last()
                ));
            }

            drop(shadow.entries.split_off(&entry.index));
            let logged = LoggedEntry {
                term: entry.term,
                data: entry.data.clone(),
                is_normal: entry.kind == kvorum_core::raft_log::EntryKind::Normal,
            };
            shadow.entries.insert(entry.index, logged);
        }

        Ok(())
    }

    /// Records entries that were persisted or sent to a peer. From then on, their index and term must identify a unique
    /// payload (Log Matching, section 5.3 of the Raft paper).
    pub(crate) fn known<'a>(
        &mut self,
        member: u64,
        entries: impl Iterator<Item = (u64, u64, &'a Bytes)>,
    ) -> Checked {
        for (index, term, data) in entries.filter(|_| !self.ignored.contains(&member)) {
            let hash = hash_of(data);
            if *self.entries.entry((index, term)).or_insert(hash) != hash {
                return fail(format!(
                    "log matching: member {member} has a different entry {index} of term {term}"
                ));
            }
        }
        Ok(())
    }

    /// Records that a member applied all entries up to `to`, and checks State Machine Safety.
    pub(crate) fn applied(&mut self, member: u64, to: u64, at_us: u64) -> Checked {
        let shadow = self.shadows.entry(member).or_default();
        for (index, logged) in shadow
            .entries
            .range(self.first + 1..=to.max(self.first + 1))
        {
            if *index > to {
                break;
            }

            if let Some(applied) = self.applied.get(index) {
                if applied.term != logged.term || applied.data != logged.data {
                    return fail(format!(
                        "state machine safety: member {member} applied entry {index} of term {}, \
                         but another member applied one of term {}",
                        logged.term, applied.term
                    ));
                }
                continue;
            }

            let last = self
                .applied
                .keys()
                .next_back()
                .copied()
                .unwrap_or(self.first);
            if *index != last + 1 {
                return fail(format!(
                    "member {member} applied entry {index}, but no member applied entry {}",
                    last + 1
                ));
            }

            let applied = Applied {
                term: logged.term,
                data: logged.data.clone(),
                is_normal: logged.is_normal,
                at_us,
            };
            self.applied.insert(*index, applied);
        }

        // Entries that this member has applied need not be checked again.
        let rest = shadow.entries.split_off(&to.max(1));
        shadow.base = shadow.base.max(to.saturating_sub(1));
        shadow.entries = rest;
        Ok(())
    }

    /// Records a leader, and checks Election Safety and Leader Completeness.
    pub(crate) fn leads(&mut self, member: u64, term: u64) -> Checked {
        if self.ignored.contains(&member) {
            return Ok(());
        }
        if let Some(other) = self.leaders.insert(term, member)
            && other != member
        {
            return fail(format!(
                "members {other} and {member} both lead term {term}"
            ));
        }
        let Some((index, applied)) = self.applied.last_key_value() else {
            return Ok(());
        };

        let shadow = self.shadows.entry(member).or_default();
        let logged = shadow.entries.get(index).map(|logged| logged.term);
        let has_entry = *index <= shadow.base || logged == Some(applied.term);
        if !has_entry && applied.term < term {
            return fail(format!(
                "leader completeness: member {member} leads term {term} without entry {index} of term {}; its log ends \
                 at {}",
                applied.term,
                shadow.last()
            ));
        }

        Ok(())
    }

    /// Checks that all members have the same state digest at an applied index.
    pub(crate) fn digest(&mut self, member: u64, index: u64, digest: u64) -> Checked {
        let (first, by) = *self.digests.entry(index).or_insert((digest, member));
        if first != digest {
            return fail(format!(
                "members {by} and {member} have different states at entry {index}"
            ));
        }
        Ok(())
    }

    /// Returns the number of terms that had a leader.
    pub(crate) fn elections(&self) -> usize {
        self.leaders.len()
    }

    /// Last applied entry.
    pub(crate) fn last(&self) -> u64 {
        self.applied
            .keys()
            .next_back()
            .copied()
            .unwrap_or(self.first)
    }
}

/// FNV-1a.
fn hash_of(data: &[u8]) -> u64 {
    data.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
