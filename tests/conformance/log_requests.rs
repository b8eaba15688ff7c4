//! Prints the requests that a cluster has committed, for etcd's robustness validators.
//!
//! The arguments are copies of `log` directories, from any members and times. Each line of the output is one of etcd's
//! `InternalRaftRequest` messages, in hexadecimal.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Result, ensure};
use kvorum_core::raft_log::{Entry, EntryKind};
use kvorum_proto::kvorumpb::EntryBatch;
use kvorum_proto::kvorumpb::command::Op;
use kvorum_storage::{RaftLog, RaftLogOptions, RealDisk};
use prost::Message;

/// Exit status if all members have recycled a segment before it was copied.
const GAP_STATUS: u8 = 3;
/// Index of a new cluster's first entry. Index 1 stands for its initial state, and is in no log.
const FIRST_INDEX: u64 = 2;

fn main() -> Result<ExitCode> {
    let entries = committed_entries()?;

    // The validators replay the requests on an empty store, so they need every entry from the first.
    let mut numbered = (FIRST_INDEX..).zip(&entries);
    if let Some((missing, next)) = numbered.find(|(index, entry)| entry.index != *index) {
        eprintln!("no copy has the entries {missing} to {}", next.index - 1);
        return Ok(GAP_STATUS.into());
    }

    let mut seen = BTreeSet::new();
    let mut floors: BTreeMap<u64, u64> = BTreeMap::new();
    let mut repeated = 0;

    for entry in entries {
        if entry.kind != EntryKind::Normal {
            continue;
        }
        for command in EntryBatch::decode(entry.data)?.commands {
            let is_new = command.proposal_id.is_none_or(|id| {
                let floor = floors.entry(id.session).or_default();
                *floor = id.floor.max(*floor);
                id.sequence >= *floor && seen.insert((id.session, id.sequence))
            });
            match command.op {
                Some(op) if is_new => print_op(&op),
                _ => repeated += 1,
            }
        }
    }

    eprintln!("skipped {repeated} repeated proposals");
    Ok(ExitCode::SUCCESS)
}

/// Merges the logs. Fails if they contradict each other.
fn committed_entries() -> Result<Vec<Entry>> {
    let mut logs = Vec::new();
    for dir in std::env::args_os().skip(1) {
        logs.push(RaftLog::open(Arc::new(RealDisk::new(dir)), RaftLogOptions::default())?.1);
    }

    // The stored commit index lags. But the traffic ends with an acknowledged put, which commits all entries before it.
    let commit = logs.iter().map(|log| log.hard_state.commit).max();
    let newest = logs
        .iter()
        .max_by_key(|log| log.entries.last().map(|entry| (entry.term, entry.index)));
    let tail = newest
        .into_iter()
        .flat_map(|log| &log.entries)
        .filter(|entry| Some(entry.index) > commit);
    let known_committed = logs.iter().flat_map(|log| {
        log.entries
            .iter()
            .filter(|entry| entry.index <= log.hard_state.commit)
    });

    let mut merged = BTreeMap::new();
    for entry in known_committed.chain(tail) {
        let known = merged.entry(entry.index).or_insert_with(|| entry.clone());
        ensure!(known == entry, "the logs differ at entry {}", entry.index);
    }
    Ok(merged.into_values().collect())
}

/// The field numbers are those of etcd's `raft_internal.proto`.
fn print_op(op: &Op) {
    match op {
        Op::Put(request) => print_field(4, request),
        Op::DeleteRange(request) => print_field(5, request),
        Op::Txn(request) => print_field(6, request),
        Op::Compaction(request) => print_field(7, request),
        Op::LeaseGrant(request) => print_field(8, request),
        Op::LeaseRevoke(request) => print_field(9, request),
        // The others change no key, apart from the expiry of a lease, which takes hours in this traffic.
        _ => {}
    }
}

#[expect(clippy::print_stdout, reason = "this is the output of the program")]
fn print_field(number: u32, request: &impl Message) {
    let mut encoded = Vec::new();
    prost::encoding::message::encode(number, request, &mut encoded);
    println!("{}", data_encoding::HEXLOWER.encode(&encoded));
}
