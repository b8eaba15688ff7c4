//! Validation of messages from peers. The Raft library trusts its peers and panics on invalid messages.

use std::collections::BTreeSet;

use kvorum_proto::kvorumpb::{ConfState, RaftMessage};
use raft::eraftpb::MessageType;
use raft::{RawNode, StateRole};

use super::convert::message_type;
use super::error::{MessageError, malformed};
use super::mem_storage::MemStorage;

/// Maximum size of an entry, in bytes. This is far above any request that a member accepts.
const ENTRY_MAX: usize = 64 << 20;
/// Upper bound for plausible terms and indexes.
const NUMBER_MAX: u64 = 1 << 62;

pub(super) fn check(
    raw: &RawNode<MemStorage>,
    installing: bool,
    m: &RaftMessage,
) -> Result<(), MessageError> {
    let kind = message_type(m.kind)?;
    let raft = &raw.raft;
    if m.to != raft.id || m.from == raft.id || m.from == 0 {
        return Err(malformed(format!(
            "misrouted message from {:x} to {:x} received by {:x}",
            m.from, m.to, raft.id
        )));
    }

    // Forwarded reads, and only those, have no term. Raft panics when it forwards a read that has one.
    if (m.term == 0) != (kind == MessageType::MsgReadIndex) {
        return Err(malformed(format!("{kind:?} has invalid term {}", m.term)));
    }

    let numbers = [
        m.term,
        m.log_term,
        m.index,
        m.commit,
        m.reject_hint,
        m.commit_term,
    ];
    if numbers.iter().any(|n| *n > NUMBER_MAX) {
        return Err(malformed("a term or index is out of range"));
    }
    if installing
        && matches!(
            kind,
            MessageType::MsgAppend | MessageType::MsgSnapshot | MessageType::MsgTimeoutNow
        )
    {
        return Err(MessageError::InstallingSnapshot);
    }

    if m.term >= raft.term
        && from_leader(kind)
        && raft.state == StateRole::Leader
        && m.term == raft.term
    {
        return Err(malformed(format!(
            "{:x} sent a message as leader of term {}, which this member leads",
            m.from, m.term
        )));
    }

    match kind {
        MessageType::MsgAppend => check_entries(m).and_then(|()| check_committed(raw, m)),
        MessageType::MsgHeartbeat => check_heartbeat(raw, m),
        MessageType::MsgSnapshot => check_snapshot(m),
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => check_read(m),
        MessageType::MsgAppendResponse => check_response(raw, m),
        _ => Ok(()),
    }
}

fn from_leader(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
    )
}

fn check_entries(m: &RaftMessage) -> Result<(), MessageError> {
    // Raft reports term 0 for every index beyond its log, so such a message would appear to match.
    if m.log_term == 0 && m.index > 0 {
        return Err(malformed(format!("entry {} has term 0", m.index)));
    }

    let mut term = m.log_term.max(1);
    for (expected, entry) in (m.index + 1..).zip(&m.entries) {
        if entry.index != expected {
            return Err(malformed(format!(
                "entry {} found where entry {expected} was expected",
                entry.index
            )));
        }
        if entry.term < term || entry.term > m.term {
            return Err(malformed(format!(
                "entry {expected} has invalid term {}",
                entry.term
            )));
        }

        if entry.data.len() > ENTRY_MAX || !(0..=2).contains(&entry.kind) {
            return Err(malformed(format!(
                "entry {expected} is too large or has an unknown kind"
            )));
        }

        term = entry.term;
    }

    Ok(())
}

/// Checks that the entries agree with those committed here, which never change.
fn check_committed(raw: &RawNode<MemStorage>, m: &RaftMessage) -> Result<(), MessageError> {
    let log = &raw.raft.raft_log;
    if m.term < raw.raft.term {
        return Ok(());
    }

    // Raft does not compare the entry before the new ones if that is committed, but acknowledges it.
    let entries = m.entries.iter().map(|entry| (entry.index, entry.term));
    let entries = [(m.index, m.log_term)].into_iter().chain(entries);
    for (index, term) in entries.take_while(|(index, _)| *index <= log.committed) {
        if log.term(index).is_ok_and(|own| own != 0 && own != term) {
            return Err(MessageError::Conflict { index });
        }
    }

    Ok(())
}

/// Checks a heartbeat. A leader never sends a commit index above what this member has acknowledged.
fn check_heartbeat(raw: &RawNode<MemStorage>, m: &RaftMessage) -> Result<(), MessageError> {
    let last = raw.raft.raft_log.last_index();
    if m.term >= raw.raft.term && m.commit > last {
        return Err(MessageError::LostEntries {
            expected: m.commit,
            last,
        });
    }
    Ok(())
}

fn check_snapshot(m: &RaftMessage) -> Result<(), MessageError> {
    let Some(metadata) = &m.snapshot else {
        return Err(malformed("snapshot has no metadata"));
    };

    if metadata.index == 0
        || metadata.index > NUMBER_MAX
        || metadata.term == 0
        || metadata.term > m.term
        || !metadata
            .conf_state
            .as_ref()
            .is_some_and(is_valid_configuration)
    {
        return Err(malformed(
            "snapshot has an invalid index, term or configuration",
        ));
    }

    Ok(())
}

/// Returns `true` if Raft can restore this configuration. The rules are those of its `confchange` module.
fn is_valid_configuration(conf: &ConfState) -> bool {
    let lists = [
        &conf.voters,
        &conf.voters_outgoing,
        &conf.learners,
        &conf.learners_next,
    ];
    let sets = lists.map(|ids| {
        ids.iter()
            .copied()
            .filter(|id| *id != 0)
            .collect::<BTreeSet<_>>()
    });
    let [voters, outgoing, learners, learners_next] = &sets;

    lists
        .iter()
        .zip(&sets)
        .all(|(list, set)| list.len() == set.len())
        && !voters.is_empty()
        && learners.is_disjoint(voters)
        && learners.is_disjoint(outgoing)
        && learners_next.is_subset(outgoing)
        && learners_next.is_disjoint(voters)
        && !(conf.auto_leave && outgoing.is_empty())
}

fn check_read(m: &RaftMessage) -> Result<(), MessageError> {
    match m.entries.as_slice() {
        [entry] if !entry.data.is_empty() => Ok(()),
        _ => Err(malformed("ReadIndex message must have exactly one context")),
    }
}

/// Checks an acknowledgment. A peer cannot have entries that this leader does not have.
fn check_response(raw: &RawNode<MemStorage>, m: &RaftMessage) -> Result<(), MessageError> {
    let raft = &raw.raft;
    let last = raft.raft_log.last_index();
    if m.term == raft.term && raft.state == StateRole::Leader && !m.reject && m.index > last {
        return Err(malformed(format!(
            "{:x} acknowledges entry {}, but the log ends at {last}",
            m.from, m.index
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raft::eraftpb;
    use raft::storage::MemStorage;

    use super::*;

    /// All configurations of two IDs, and of the invalid ID 0.
    #[test]
    fn raft_accepts_all_valid_configurations() {
        let lists: [&[u64]; 6] = [&[], &[1], &[2], &[1, 2], &[1, 1], &[0]];
        let mut valid = 0;
        for number in 0..2 * 6_usize.pow(4) {
            let list = |digit| lists[number / 2 / 6_usize.pow(digit) % 6].to_vec();
            let conf = ConfState {
                voters: list(0),
                voters_outgoing: list(1),
                learners: list(2),
                learners_next: list(3),
                auto_leave: number % 2 == 1,
            };
            if !is_valid_configuration(&conf) {
                continue;
            }

            let mut state = eraftpb::ConfState::from((conf.voters, conf.learners));
            state.voters_outgoing = conf.voters_outgoing;
            state.learners_next = conf.learners_next;
            state.auto_leave = conf.auto_leave;

            let storage = MemStorage::new_with_conf_state(state);
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            RawNode::new(&raft::Config::new(1), storage, &logger).expect("valid configuration");
            valid += 1;
        }

        // 5 simple ones, and 15 joint ones with and without `auto_leave`.
        assert_eq!(valid, 35);
    }
}
