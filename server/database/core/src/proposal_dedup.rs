//! Deduplication of proposals. The applied sequence numbers are replicated, so that all members skip the same
//! duplicates. (Raft thesis, 6.3)
//!
//! `server/decisions/write-deduplication.md` has the design.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kvorum_proto::kvorumpb::ProposalId;

use crate::backend::MetadataWrite;
use crate::mutants::{self, Mutant};

/// Maximum number of sessions; the least recently used is evicted first. A member opens a new session at each start.
const SESSIONS_MAX: usize = 128;
/// Prefix of the meta keys of sessions.
const META_SESSION: &str = "session/";

#[derive(Debug, Default, PartialEq, Eq)]
struct ProposalSession {
    /// All lower sequence numbers are applied or will never be.
    floor: u64,
    /// Applied sequence numbers from `floor` on.
    applied: BTreeSet<u64>,
    /// Index of the last entry that used the session.
    last_used: u64,
}

/// Sessions of all members.
#[derive(Debug, Default)]
pub(crate) struct ProposalSessions {
    sessions: BTreeMap<u64, ProposalSession>,
    changed: BTreeSet<u64>,
}

fn meta_key(session: u64) -> String {
    format!("{META_SESSION}{session:016x}")
}

impl ProposalSessions {
    /// Records that the entry at `index` applies a command. Returns `false` for a duplicate, which must be skipped.
    pub(crate) fn record(&mut self, proposal_id: &ProposalId, index: u64) -> bool {
        let session = self.sessions.entry(proposal_id.session).or_default();
        session.last_used = index;
        self.changed.insert(proposal_id.session);
        if proposal_id.floor > session.floor {
            session.floor = proposal_id.floor;
            session.applied = session.applied.split_off(&proposal_id.floor);
        }

        let is_new =
            proposal_id.sequence >= session.floor && session.applied.insert(proposal_id.sequence);
        is_new || mutants::on(Mutant::DuplicatedProposal)
    }

    /// Returns the metadata writes since the last call. Call at the end of each entry.
    pub(crate) fn take_changes(&mut self) -> Vec<MetadataWrite> {
        if self.changed.is_empty() {
            return Vec::new();
        }

        let mut changes = Vec::new();
        while self.sessions.len() > SESSIONS_MAX {
            let oldest = self
                .sessions
                .iter()
                .min_by_key(|(id, s)| (s.last_used, **id));
            let Some(id) = oldest.map(|(id, _)| *id) else {
                break;
            };
            self.sessions.remove(&id);
            changes.push(MetadataWrite::MetaDelete(meta_key(id)));
        }

        for id in std::mem::take(&mut self.changed) {
            if let Some(session) = self.sessions.get(&id) {
                changes.push(MetadataWrite::MetaPut(meta_key(id), session.encode()));
            }
        }

        changes
    }

    /// Loads one metadata row. Returns `false` if the key is not a session key.
    pub(crate) fn restore(&mut self, key: &str, value: &Bytes) -> bool {
        let Some(id) = key.strip_prefix(META_SESSION) else {
            return false;
        };

        if let (Ok(id), Some(session)) = (
            u64::from_str_radix(id, 16),
            ProposalSession::decode(value.clone()),
        ) {
            self.sessions.insert(id, session);
        }

        true
    }
}

impl ProposalSession {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(16 + 8 * self.applied.len());
        out.put_u64(self.floor);
        out.put_u64(self.last_used);
        self.applied.iter().for_each(|s| out.put_u64(*s));
        out.freeze()
    }

    fn decode(mut from: Bytes) -> Option<Self> {
        if from.len() < 16 || !from.len().is_multiple_of(8) {
            return None;
        }

        let floor = from.get_u64();
        let last_used = from.get_u64();
        let mut applied = BTreeSet::new();
        while from.has_remaining() {
            applied.insert(from.get_u64());
        }

        Some(Self {
            floor,
            applied,
            last_used,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposal(sequence: u64, floor: u64) -> ProposalId {
        ProposalId {
            session: 5,
            sequence,
            floor,
        }
    }

    #[test]
    fn applies_each_sequence_once() {
        let mut sessions = ProposalSessions::default();
        assert!(sessions.record(&proposal(2, 1), 10));
        assert!(sessions.record(&proposal(1, 1), 11));
        assert!(!sessions.record(&proposal(2, 1), 12));
        assert!(!sessions.record(&proposal(1, 2), 13));
        assert!(sessions.record(&proposal(3, 3), 14));
    }

    #[test]
    fn restores_from_metadata_writes() {
        let mut sessions = ProposalSessions::default();
        for sequence in [4, 7, 9] {
            assert!(sessions.record(&proposal(sequence, 3), 20));
        }

        let mut restored = ProposalSessions::default();
        for change in sessions.take_changes() {
            let MetadataWrite::MetaPut(key, value) = change else {
                panic!("unexpected eviction")
            };
            assert!(restored.restore(&key, &value));
        }

        assert!(!restored.record(&proposal(7, 3), 21));
        assert!(restored.record(&proposal(5, 3), 21));
    }

    #[test]
    fn evicts_least_recently_used_session() {
        let mut sessions = ProposalSessions::default();
        for id in 0..=SESSIONS_MAX as u64 {
            let proposal_id = ProposalId {
                session: id,
                sequence: 1,
                floor: 1,
            };
            assert!(sessions.record(&proposal_id, 100 + id));
        }

        let changes = sessions.take_changes();
        assert!(changes.contains(&MetadataWrite::MetaDelete(meta_key(0))));
        assert_eq!(changes.len(), 1 + SESSIONS_MAX);
    }
}
