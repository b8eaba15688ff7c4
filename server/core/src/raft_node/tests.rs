//! Tests of a node without peers.

use kvorum_proto::kvorumpb::{Command, EntryBatch};
use prost::Message;

use super::{RaftNode, RaftNodeOptions, RaftStart, Ready, encode_conf_state};
use crate::error::Error;
use crate::raft_log::{Entry, HardState, LogBatch};
use crate::types::{Index, Term};

const ID: u64 = 3;

fn node(start: RaftStart) -> RaftNode {
    let options = RaftNodeOptions {
        id: ID,
        election_ticks: 10,
        heartbeat_ticks: 1,
        seed: 1,
    };

    let conf_state = encode_conf_state(&[ID]);
    RaftNode::new(
        options,
        RaftStart {
            conf_state,
            ..start
        },
    )
    .expect("a valid start")
}

/// Completes all writes immediately. Returns the log batches and the committed entries.
fn run_until_idle(node: &mut RaftNode) -> (Vec<LogBatch>, Vec<Entry>) {
    let mut ready = Ready::default();
    let mut batches = Vec::new();
    let mut committed = Vec::new();
    while node.ready(&mut ready) {
        let appends = std::mem::take(&mut ready.log_batches);
        for group in &appends {
            node.on_persisted(group.number, &mut ready);
        }

        batches.extend(appends);
        let entries = std::mem::take(&mut ready.committed);
        if let Some(last) = entries.last() {
            node.on_applied(Index(last.index));
        }

        committed.extend(entries);
    }

    (batches, committed)
}

fn command(request_id: u64) -> Command {
    Command {
        request_id,
        op: None,
        stamp: None,
        caller: None,
    }
}

fn ids(entries: &[Entry]) -> Vec<u64> {
    let batches = entries
        .iter()
        .map(|e| EntryBatch::decode(e.data.clone()).expect("a batch"));
    batches
        .flat_map(|b| b.commands)
        .map(|c| c.request_id)
        .collect()
}

#[test]
fn a_sole_voter_leads_after_its_first_tick() {
    let mut node = node(RaftStart::default());
    assert_eq!(node.propose(vec![command(1)]), Err(Error::NoLeader));
    node.tick(true);
    run_until_idle(&mut node);
    assert!(node.leadership().is_leader && node.has_committed_in_term() && node.is_sole_voter());
}

#[test]
fn nothing_is_committed_before_it_is_durable() {
    let mut node = node(RaftStart::default());
    node.tick(true);
    run_until_idle(&mut node);
    node.propose(vec![command(1), command(2)])
        .expect("it leads");

    let mut ready = Ready::default();
    while node.ready(&mut ready) {}
    assert_eq!(ready.log_batches.len(), 1);
    assert!(ready.committed.is_empty());

    let number = ready.log_batches[0].number;
    node.on_persisted(number, &mut ready);
    while node.ready(&mut ready) {}
    assert_eq!(ids(&ready.committed), [1, 2]);
}

#[test]
fn commands_share_an_entry_up_to_its_size() {
    let mut node = node(RaftStart::default());
    node.tick(true);
    run_until_idle(&mut node);
    let put = |id: u64| {
        use kvorum_proto::kvorumpb::command::Op;

        let value = vec![0; 100 << 10].into();
        let put = kvorum_proto::etcdserverpb::PutRequest {
            value,
            ..Default::default()
        };

        Command {
            request_id: id,
            op: Some(Op::Put(put)),
            stamp: None,
            caller: None,
        }
    };
    node.propose((1..=5).map(put).collect()).expect("it leads");

    let (_, committed) = run_until_idle(&mut node);
    assert_eq!(committed.len(), 3, "two of 100 KiB fit into one");
    assert_eq!(ids(&committed), [1, 2, 3, 4, 5]);
}

#[test]
fn a_restart_goes_on_where_the_log_ends() {
    let mut first = node(RaftStart::default());
    first.tick(true);
    let (mut batches, _) = run_until_idle(&mut first);
    first.propose(vec![command(1)]).expect("it leads");
    batches.extend(run_until_idle(&mut first).0);

    let entries: Vec<Entry> = batches.iter().flat_map(|g| g.entries.clone()).collect();
    let hard_state = batches
        .iter()
        .rev()
        .find_map(|g| g.hard_state)
        .unwrap_or_default();
    let mut again = node(RaftStart {
        hard_state,
        entries,
        ..RaftStart::default()
    });
    again.tick(true);

    let (_, committed) = run_until_idle(&mut again);
    assert_eq!(ids(&committed), [1]);
    assert!(again.leadership().term > first.leadership().term);
}

/// Otherwise a peer that lacks one entry needs a snapshot after a restart of all members.
#[test]
fn applied_entries_are_there_for_peers_after_a_restart() {
    let entries: Vec<Entry> = (3..=6)
        .map(|index| Entry {
            term: 1,
            index,
            kind: crate::raft_log::EntryKind::Normal,
            data: bytes::Bytes::new(),
        })
        .collect();
    for (applied, applied_term, first_index) in [(5, 1, 4), (6, 2, 7)] {
        let node = node(RaftStart {
            entries: entries.clone(),
            applied: Index(applied),
            applied_term: Term(applied_term),
            ..RaftStart::default()
        });
        let log = &node.raw.raft.raft_log;
        assert_eq!((log.first_index(), log.applied), (first_index, applied));
    }
}

#[test]
fn a_log_that_starts_after_a_gap_is_rejected() {
    let entry = Entry {
        term: 1,
        index: 9,
        kind: crate::raft_log::EntryKind::Normal,
        data: bytes::Bytes::new(),
    };

    let start = RaftStart {
        conf_state: encode_conf_state(&[ID]),
        hard_state: HardState {
            term: 1,
            vote: ID,
            commit: 9,
        },
        entries: vec![entry],
        applied: Index(4),
        ..RaftStart::default()
    };

    let options = RaftNodeOptions {
        id: ID,
        election_ticks: 10,
        heartbeat_ticks: 1,
        seed: 1,
    };
    let refused = RaftNode::new(options, start).expect_err("entries 5 to 8 are missing");
    assert!(refused.contains("begins at entry 9"), "{refused}");
}
