//! Checks at each send that what a message promises is already on its sender's disk. (Raft paper, figure 2)
//!
//! An early vote or acknowledgment does harm only if a power failure follows within a few milliseconds, and then only in
//! certain elections. Checking the promise itself finds it in the first run.

use kvorum_proto::kvorumpb::RaftMessage;

use crate::check::{Checked, fail};
use crate::member::{LogItem, Running};

/// Kinds of Raft messages.
const APPEND_RESPONSE: i32 = 4;
const VOTE_REQUEST: i32 = 5;
const VOTE_RESPONSE: i32 = 6;

/// Fails if `message` is a vote or an acknowledgment that a power failure of `sender` could take back.
pub(crate) fn check(sender: &Running, message: &RaftMessage) -> Checked {
    let synced = sender.synced_hard_state;

    // A member that has synced a later term never acts in this one again, and may have replaced its entries.
    if synced.term > message.term || message.reject {
        return Ok(());
    }

    let has_voted_for = |candidate| (synced.term, synced.vote) == (message.term, candidate);
    let (is_kept, promise) = match message.kind {
        VOTE_REQUEST => (has_voted_for(message.from), "a vote for itself"),
        VOTE_RESPONSE => (has_voted_for(message.to), "a vote"),
        APPEND_RESPONSE => (has_synced_entries(sender, message), "an acknowledgment"),
        _ => return Ok(()),
    };
    if is_kept {
        return Ok(());
    }

    fail(format!(
        "member {} sends {promise} for index {} in term {} before it is synced; its log ends at {} with {synced:?}",
        message.from,
        message.index,
        message.term,
        sender.log.last_index()
    ))
}

/// Returns `true` if the entries up to the acknowledged one are on disk, in the log or in the state store.
fn has_synced_entries(sender: &Running, response: &RaftMessage) -> bool {
    // These entries are committed, so the term of the response does not matter. After a snapshot, it is written later.
    if response.index <= sender.flushed.0 {
        return true;
    }

    // The log on disk may be long enough, but still have entries of an earlier leader that a pending write replaces.
    // Writes of later terms come after this acknowledgment.
    let pending = sender.writing.iter().chain(&sender.log_queue);
    let batches = pending.filter_map(|item| match item {
        LogItem::Append(batch) => Some(batch),
        LogItem::Reset(..) => None,
    });
    let is_replaced = batches
        .take_while(|batch| {
            batch
                .hard_state
                .is_none_or(|state| state.term <= response.term)
        })
        .filter_map(|batch| batch.entries.first())
        .any(|entry| entry.index <= response.index);

    sender.synced_hard_state.term == response.term
        && response.index <= sender.log.last_index()
        && !is_replaced
}
