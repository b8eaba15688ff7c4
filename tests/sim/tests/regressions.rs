//! Past etcd bugs, scripted against the real state machine and storage. Each scenario must pass, and must fail when
//! the corresponding mutant is enabled.

mod scripted;

use kvorum_core::mutants::{self, Mutant};
use kvorum_core::replica::ReplicaResponse;
use kvorum_core::{Error, LeaseId, RequestId};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;
use scripted::single_member::SingleMember;
use scripted::three_members::ThreeMembers;
use scripted::watching_client::{AppliedHistory, WatchedMember, revisions};
use scripted::{ScenarioResult, assert_detects, put};

fn ensure(holds: bool, message: impl FnOnce() -> String) -> ScenarioResult {
    if holds { Ok(()) } else { Err(message()) }
}

/// "Inconsistent revision caused by crash during high load": if the state was committed after an entry was marked as
/// applied but before it was actually applied, the member skipped that entry after a crash.
#[test]
fn issue_13766_crash_during_apply_loses_nothing() {
    assert_detects(Mutant::AppliedAhead, || {
        let mut mid_apply_flushes = 0;
        for holds in 0..6 {
            let mut member = SingleMember::bootstrap()?;
            let puts = (0..80).map(|n| put(&format!("k{n}"), "v")).collect();
            member.propose(puts, holds)?;
            ensure(member.completed() == 80, || {
                "some puts did not complete".into()
            })?;
            mid_apply_flushes += u32::from(member.flushed_during_apply());

            let before = member.state();
            let after = member.lose_power(u64::from(holds))?.state();
            ensure(before == after, || {
                format!("revision and keys were {before:?}, and are {after:?} after the crash")
            })?;
        }

        ensure(mid_apply_flushes >= 3, || {
            "too few flushes happened during apply".into()
        })
    });
}

/// "Watch progress notification not synced with stream": a progress notification reported a revision whose events had
/// not been sent yet, so a client that relied on it missed them.
#[test]
fn issue_15220_progress_never_overtakes_events() {
    assert_detects(Mutant::EventAfterProgress, || {
        let mut member = WatchedMember::new();
        for n in 0..500 {
            member.put("k", &n.to_string());
        }

        member.watch("k", 2);
        member.request_progress();
        member.catch_up();
        member.request_progress();

        let responses = member.responses();
        let mut progress = None;
        for response in &responses {
            let header = response.header.as_ref().ok_or("no header")?;
            if response.watch_id == -1 {
                progress = Some(header.revision);
            }
            let late = revisions(std::slice::from_ref(response))
                .into_iter()
                .find(|r| progress.is_some_and(|p| *r <= p));
            ensure(late.is_none(), || {
                format!("an event at {late:?} after progress at {progress:?}")
            })?;
        }

        ensure(progress == Some(501), || {
            format!("progress was {progress:?}")
        })
    });
}

/// "Watch traveling back in time after network partition": a partitioned member that caught up by snapshot resent old
/// events, because the position of synced watchers was not kept up to date.
#[test]
fn issue_15271_snapshot_does_not_rewind_watchers() {
    assert_detects(Mutant::OldMinimum, || {
        let mut ahead = AppliedHistory::new();
        let mut member = WatchedMember::new();
        member.watch("k", 0);
        for n in 0..4 {
            let _events = ahead.apply(put("k", &n.to_string()));
            member.put("k", &n.to_string());
        }

        let mut responses = member.responses();
        for n in 4..8 {
            let _events = ahead.apply(put("k", &n.to_string()));
        }

        member.install(ahead);
        member.put("k", "last");
        member.catch_up();
        responses.extend(member.responses());

        let seen = revisions(&responses);
        ensure(seen == (2..=10).collect::<Vec<_>>(), || {
            format!("the watcher got {seen:?}")
        })
    });
}

/// "Watch events lost during stream starvation": if a compaction overtook a watcher whose client was not reading, the
/// watcher skipped to the latest revision without being notified of the lost events.
#[test]
fn issue_17529_starved_watcher_is_notified_of_compaction() {
    assert_detects(Mutant::SilentCompaction, || {
        let mut member = WatchedMember::new();
        member.watch("k", 0);
        for n in 0..1_200 {
            member.put("k", &n.to_string());
        }

        member.catch_up();
        member.history.compact(1_190);
        member.catch_up();
        let mut responses = member.responses();
        member.catch_up();
        member.put("k", "last");
        responses.extend(member.responses());

        let seen = revisions(&responses);
        let gap = seen.windows(2).find(|w| w[1] != w[0] + 1);
        ensure(gap.is_none(), || {
            format!("unreported gap between revisions {gap:?}")
        })?;

        let last = responses.last().ok_or("no responses")?;
        ensure(last.canceled && last.compact_revision == 1_190, || {
            format!("the last response is {last:?}")
        })
    });
}

/// "Watch dropping an event when compacting on delete": a compaction at the revision of a deletion removed the deletion
/// itself, although a watch may start at the compact revision.
#[test]
fn issue_18089_compaction_keeps_delete_event() {
    assert_detects(Mutant::CompactedDelete, || {
        let mut member = WatchedMember::new();
        member.put("k", "v");
        member.delete("k");
        member.put("other", "v");
        member.history.compact(3);

        let left = member.history.records().len();
        ensure(left <= 2, || format!("{left} records are left"))?;
        member.watch("k", 3);
        member.catch_up();

        let responses = member.responses();
        let events: Vec<_> = responses.iter().flat_map(|r| &r.events).collect();
        ensure(revisions(&responses) == [3], || format!("got {events:?}"))?;
        let kind = events.first().map(|e| e.r#type());
        let delete = kvorum_proto::mvccpb::event::EventType::Delete;
        ensure(kind == Some(delete), || format!("got {events:?}"))
    });
}

/// "Inconsistency when reading compacted revision in TXN": a transaction with a range at a compacted revision failed on
/// the member that served it, but was applied on the other members, which skipped its ranges.
#[test]
fn issue_18667_members_agree_on_txn_outcome() {
    let bug = Mutant::UncheckedRange;
    assert_detects(bug, || {
        let chosen = mutants::selected();
        // The bug affects only members that do not serve the request.
        mutants::set(None);
        let mut serving = AppliedHistory::new();
        let first = read_compacted(&mut serving);
        mutants::set(chosen);

        let mut follower = AppliedHistory::new();
        let _result = read_compacted(&mut follower);
        ensure(first == Some(Error::Compacted), || {
            format!("the transaction returned {first:?}")
        })?;

        let state = |p: &AppliedHistory| (p.store.current(), p.store.key_count(), p.store.digest());
        let one = state(&serving);
        let other = state(&follower);
        ensure(one == other, || {
            format!("the members differ: {one:?}, {other:?}")
        })
    });
}

/// Applies three puts, a compaction, a transaction that writes and reads a compacted revision, and another put.
fn read_compacted(history: &mut AppliedHistory) -> Option<Error> {
    use pb::request_op::Request;

    for n in 0..3 {
        let _events = history.apply(put("k", &n.to_string()));
    }

    history.compact(4);
    let write = pb::PutRequest::new("x", "v");

    let read = pb::RangeRequest {
        key: "k".into(),
        revision: 2,
        ..Default::default()
    };
    let ops = [Request::RequestPut(write), Request::RequestRange(read)];
    let success = ops.map(|op| pb::RequestOp { request: Some(op) }).into();
    let (result, _) = history.apply(Op::Txn(pb::TxnRequest {
        success,
        ..Default::default()
    }));
    let _events = history.apply(put("k", "last"));
    result.err()
}

/// "Stale reads caused by process pausing": a paused leader reused its read index context after resuming, and accepted
/// acknowledgments from before the pause as proof of its leadership.
#[test]
fn issue_20418_paused_leader_serves_no_stale_read() {
    assert_detects(Mutant::ReusedReadContext, || {
        let mut cluster = ThreeMembers::new();
        cluster.ticks(40);
        let old = cluster.leader().ok_or("no leader")?;
        cluster.propose(old, put("k", "before"));

        let _early = cluster.read(old);
        cluster.turn_and_pause(old);
        cluster.ticks(40);
        let new = cluster
            .leader()
            .ok_or("no leader was elected during the pause")?;
        let write: RequestId = cluster.propose(new, put("k", "after"));
        let (written, _) = cluster
            .response(new, write)
            .ok_or("the write did not complete")?;
        ensure(matches!(written, ReplicaResponse::Applied(Ok(_))), || {
            format!("the write returned {written:?}")
        })?;

        let acknowledged = cluster.revision(new);
        let read = cluster.resume_reading(old);
        cluster.ticks(30);
        let (response, seen) = cluster
            .response(old, read)
            .ok_or("the read did not complete")?;
        ensure(matches!(response, ReplicaResponse::ReadReady), || {
            format!("the read returned {response:?}")
        })?;
        ensure(seen >= acknowledged, || {
            format!("read at revision {seen} after revision {acknowledged} was acknowledged")
        })
    });
}

/// Random runs can take hundreds of seeds to find this sequence.
#[test]
fn deposed_leader_renews_no_revoked_lease() {
    assert_detects(Mutant::UnconfirmedRenewal, || {
        let mut cluster = ThreeMembers::new();
        cluster.ticks(40);
        let old = cluster.leader().ok_or("no leader")?;
        cluster.propose(
            old,
            Op::LeaseGrant(pb::LeaseGrantRequest { id: 7, ttl: 60 }),
        );

        cluster.turn_and_pause(old);
        cluster.ticks(40);
        let new = cluster.leader().ok_or("no new leader")?;
        cluster.propose(new, Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 }));

        cluster.resume_without_messages(old);
        let renewal = cluster.keep_alive(old, LeaseId(7));
        cluster.ticks(30);
        let response = cluster.response(old, renewal);
        ensure(
            !matches!(response, Some((ReplicaResponse::Renewed(1..), _))),
            || format!("the renewal returned {response:?}"),
        )
    });
}

#[test]
fn damaged_member_waits_only_for_voters() {
    assert_detects(Mutant::WaitsForNonVoters, || {
        let mut cluster = ThreeMembers::with_damaged_voter();
        cluster.ticks(100);
        ensure(cluster.leader().is_some(), || "no leader".into())
    });
}

#[test]
fn torn_writes_do_not_wait_for_a_dead_member() {
    let mut cluster = ThreeMembers::with_torn_writes();
    cluster.ticks(100);
    assert!(cluster.leader().is_some());
}

/// The case that a witness without the log cannot survive: B lags, A commits with the arbiter, and A dies.
#[test]
fn arbiter_passes_writes_to_lagging_member() {
    const ARBITER: u64 = 3;
    let mut cluster = ThreeMembers::with_arbiter(Some(ARBITER));
    cluster.ticks(40);
    let a = cluster.leader().expect("a leader");
    assert_ne!(a, ARBITER);
    let b = 3 - a;

    cluster.turn_and_pause(b);
    for n in 0..20 {
        let request = cluster.propose(a, put(&format!("k{n}"), "v"));
        let response = cluster.response(a, request);
        assert!(
            matches!(response, Some((ReplicaResponse::Applied(Ok(_)), _))),
            "{response:?}"
        );
    }

    cluster.turn_and_pause(a);
    cluster.resume_without_messages(b);
    assert_eq!((cluster.revision(a), cluster.revision(b)), (21, 1));

    cluster.ticks(35);
    assert_eq!(cluster.leader(), Some(b));
    assert_eq!(cluster.revision(b), 21);
}
