//! Tests of a node without peers.

use kvorum_proto::kvorumpb::{self, Command, EntryBatch, RaftMessage};
use prost::Message;
use raft::eraftpb::MessageType;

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
        for batch in &appends {
            node.on_persisted(batch.number, &mut ready);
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
        proposal_id: None,
        access_epoch: 0,
        requester: None,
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
fn sole_voter_leads_after_first_tick() {
    let mut node = node(RaftStart::default());
    assert_eq!(node.propose(vec![command(1)], 0), Err(Error::NoLeader));
    node.tick(true);
    run_until_idle(&mut node);
    assert!(node.leadership().is_leader && node.has_committed_in_term() && node.is_sole_voter());
}

#[test]
fn commits_only_durable_entries() {
    let mut node = node(RaftStart::default());
    node.tick(true);
    run_until_idle(&mut node);
    node.propose(vec![command(1), command(2)], 0)
        .expect("node is leader");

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
fn batches_commands_up_to_entry_size() {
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
            proposal_id: None,
            access_epoch: 0,
            requester: None,
            caller: None,
        }
    };
    node.propose((1..=5).map(put).collect(), 0)
        .expect("node is leader");

    let (_, committed) = run_until_idle(&mut node);
    assert_eq!(
        committed.len(),
        3,
        "two 100 KiB commands fit into one entry"
    );
    assert_eq!(ids(&committed), [1, 2, 3, 4, 5]);
}

#[test]
fn restart_replays_log() {
    let mut first = node(RaftStart::default());
    first.tick(true);
    let (mut batches, _) = run_until_idle(&mut first);
    first.propose(vec![command(1)], 0).expect("node is leader");
    batches.extend(run_until_idle(&mut first).0);

    let entries: Vec<Entry> = batches
        .iter()
        .flat_map(|batch| batch.entries.clone())
        .collect();
    let hard_state = batches
        .iter()
        .rev()
        .find_map(|batch| batch.hard_state)
        .unwrap_or_default();
    let mut restarted = node(RaftStart {
        hard_state,
        entries,
        ..RaftStart::default()
    });
    restarted.tick(true);

    let (_, committed) = run_until_idle(&mut restarted);
    assert_eq!(ids(&committed), [1]);
    assert!(restarted.leadership().term > first.leadership().term);
}

/// Otherwise a peer that lacks one entry needs a snapshot after a restart of all members.
#[test]
fn restart_keeps_applied_entries() {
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
fn rejects_log_gap() {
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
    let error = RaftNode::new(options, start).expect_err("entries 5 to 8 are missing");
    assert!(error.to_string().contains("starts at entry 9"), "{error}");
}

/// A vote that is cast in the same round as a snapshot arrives is written only with the reset of the log.
#[test]
fn installed_snapshot_releases_no_unwritten_vote() {
    let mut node = node(RaftStart::default());
    let snapshot = kvorumpb::SnapshotMetadata {
        index: 10,
        term: 2,
        conf_state: Some(kvorumpb::ConfState {
            voters: vec![1, 2, ID],
            ..Default::default()
        }),
    };
    let message = |kind: MessageType, from, term| RaftMessage {
        kind: kind as i32,
        to: ID,
        from,
        term,
        ..Default::default()
    };

    let from_leader = RaftMessage {
        snapshot: Some(snapshot),
        ..message(MessageType::MsgSnapshot, 1, 2)
    };
    node.step(from_leader).expect("a valid snapshot");
    node.forget_leader();
    let from_candidate = RaftMessage {
        index: 10,
        log_term: 2,
        ..message(MessageType::MsgRequestVote, 2, 3)
    };
    node.step(from_candidate).expect("a valid request");

    let mut ready = Ready::default();
    while node.ready(&mut ready) {}
    assert_eq!((node.hard_state().vote, ready.log_batches.len()), (2, 0));

    node.on_installed(&mut ready);
    let kinds: Vec<i32> = ready.messages.iter().map(|sent| sent.kind).collect();
    assert_eq!(kinds, [MessageType::MsgAppendResponse as i32]);
}
