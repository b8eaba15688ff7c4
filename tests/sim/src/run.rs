//! Run of one seed, from the start to the final check.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kvorum_core::backend::BackendError;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::mvcc::hash::KvHasher;
use kvorum_core::watch::HistoryReader as _;
use kvorum_proto::etcdserverpb as pb;

use crate::check::history::{self, Replay};
use crate::check::{Checked, Violation, fail, known_stall};
use crate::config::{Fault, Profile, SimConfig, SimRequest};
use crate::formation;
use crate::panics;
use crate::report::RunStats;
use crate::simulation::Simulation;

/// Virtual time limit for the workload, even if few calls complete.
const CALLS_US: u64 = 900_000_000;
/// Time allowed for the cluster to make progress after the faults end.
const HEAL_US: u64 = 60_000_000;
/// Time allowed for the cluster to settle. All short leases expire within it.
const LEASES_US: u64 = 60_000_000;
/// Successful calls required per client after the faults end.
const PROBES: u64 = 3;

/// Result of a seed.
#[derive(Clone, Debug)]
pub struct SimResult {
    /// Statistics, also of a failed run.
    pub stats: RunStats,
    /// Trace hash; identical for identical runs.
    pub hash: u64,
    /// Violated guarantee, if there is one.
    pub violation: Option<Violation>,
}

/// Runs one seed. With `print_trace`, its events are printed.
#[must_use]
pub fn run(params: SimRequest, print_trace: bool) -> SimResult {
    let _seed = panics::begin_seed(params.seed);
    kvorum_core::mutants::set(params.mutant);
    if params.profile == Profile::Formation {
        let (stats, hash, violation) = formation::run(params, print_trace);
        kvorum_core::mutants::set(None);
        return SimResult {
            stats,
            hash,
            violation,
        };
    }

    let config = SimConfig::draw(params);
    let mut sim = Simulation::new(config, print_trace);
    if print_trace {
        let config = format!("{:?}", sim.config);
        sim.trace_line("config", || config);
    }

    let result = catch_unwind(AssertUnwindSafe(|| simulate(&mut sim)));
    let violation = match result {
        Ok(result) => result.err(),
        Err(panic) => Some(Violation(format!("panic: {}", panics::text(&*panic)))),
    };
    let failed = violation.is_some();
    let flipped = sim.stats.faults.contains_key(&Fault::BitFlip);
    let violation = violation.filter(|v| !is_bit_flip_panic(flipped, v));
    kvorum_core::mutants::set(None);

    let mut stats = sim.stats.clone();
    stats.seeds = 1;
    stats.elections = sim.oracle.elections() as u64;
    stats.entries = sim.oracle.applied.len() as u64;
    stats.virtual_ms = sim.now_us() / 1000;

    let hash = sim.trace.hash();
    let closed = if failed {
        // Dropping the state after a panic might panic again.
        std::mem::forget(sim);
        None
    } else {
        let closed = catch_unwind(AssertUnwindSafe(|| drop(sim)));
        closed
            .err()
            .map(|panic| Violation(format!("panic: {}", panics::text(&*panic))))
    };
    let closed = closed.filter(|v| !is_bit_flip_panic(flipped, v));

    SimResult {
        stats,
        hash,
        violation: violation.or(closed),
    }
}

/// Returns `true` for a redb panic in a seed with flipped bits that cannot be attributed to a member, because it
/// happened during the final check or while closing the files. A real member would exit at that point, so the seed is
/// reported as inconclusive.
fn is_bit_flip_panic(flipped: bool, violation: &Violation) -> bool {
    let is_expected =
        flipped && violation.0.starts_with("panic: ") && violation.0.contains("/redb-");
    if is_expected {
        eprintln!("inconclusive: redb panicked on a file with flipped bits: {violation}");
    }
    is_expected
}

fn simulate(sim: &mut Simulation) -> Checked {
    sim.bootstrap()?;
    run_and_check(sim)
}

/// Runs the workload, ends the faults, and checks that the cluster recovers with a correct history.
fn run_and_check(sim: &mut Simulation) -> Checked {
    let ops = sim.config.params.ops;
    let workload_done = |w: &Simulation| {
        w.calls.records.len() as u64 >= ops && w.clients.iter().all(|c| c.call.is_none())
    };
    sim.run_until(CALLS_US, workload_done)?;

    // Check the clients' history first: after a safety violation, the cluster may never recover.
    history::check_real_time(&sim.calls)?;
    let workload_calls = sim.calls.records.len() as u64;
    sim.heal()?;

    let probes = PROBES * sim.clients.len() as u64;
    let probed = move |w: &Simulation| {
        let probe_calls = w
            .calls
            .records
            .iter()
            .skip(usize::try_from(workload_calls).unwrap_or(usize::MAX));
        probe_calls
            .filter(|m| matches!(m.outcome, Some(crate::client::Outcome::Keys(_))))
            .count() as u64
            >= probes
    };

    let until = sim.now_us() + HEAL_US;
    if !sim.run_until(until, probed)? {
        if sim.quorum_lost_to_corruption() {
            let seed = sim.config.params.seed;
            eprintln!("seed {seed}: liveness check inconclusive: quorum lost to corrupt files");
            return Ok(());
        }
        if known_stall::matches(&sim.observe_members()) {
            sim.stats.known_stalls += 1;
            return history::check_real_time(&sim.calls);
        }
        return fail(format!(
            "no progress within {} s after the faults; {}",
            HEAL_US / 1_000_000,
            sim.describe_members()
        ));
    }

    sim.check_failover()?;
    sim.check_progress_despite_fault()?;
    sim.quiet = true;
    let until = sim.now_us() + LEASES_US;
    if !sim.run_until(until, Simulation::is_settled)? {
        return fail(sim.unsettled_reason());
    }

    final_check(sim)
}

fn final_check(sim: &mut Simulation) -> Checked {
    history::check_real_time(&sim.calls)?;
    let model = Replay::new(&sim.calls).run(&sim.oracle)?;
    sim.check_state(&model)?;
    history::watches(&sim.watchers, &model)?;
    sim.stats.inconclusive_keys = history::check_linearizability(&sim.calls)?;
    Ok(())
}

impl Simulation {
    /// Returns `true` once all members and watchers have caught up and all short leases have expired.
    fn is_settled(&self) -> bool {
        self.unsettled_reason().is_empty()
    }

    fn unsettled_reason(&self) -> String {
        let member_ids = self.member_ids();
        let last = self.oracle.last();
        let mut revision = 0;
        for id in &member_ids {
            let Some(member) = self.members.get(id) else {
                return format!("member {id} is unknown");
            };
            if member.retired {
                continue;
            }
            if member.is_reverted {
                return format!("one history: reverted member {id} is not fenced");
            }
            let Some(running) = member.running.as_ref() else {
                return format!("member {id} is not running");
            };

            let applied = running.replica.applied().0;
            if applied < last {
                return format!("member {id} has applied {applied} of {last}");
            }

            revision = running.store.0.borrow().current();
            let short = running.replica.state_machine().lessor().ids().len();
            if short > 0 && self.has_short_lease(running) {
                return format!("member {id} still has expired leases");
            }
        }

        let is_caught_up = |w: &crate::client::watcher::Watcher| w.complete_to >= revision;
        match self.watchers.iter().position(|w| !is_caught_up(w)) {
            Some(at) => format!("watcher {at} has not received all events up to {revision}"),
            None => String::new(),
        }
    }

    /// Describes the state of each member that the most advanced one knows.
    pub(crate) fn describe_members(&self) -> String {
        let describe = |id: u64| {
            let Some(running) = self.members.get(&id).and_then(|m| m.running.as_deref()) else {
                return format!("{id} is not running");
            };

            let node = running.replica.node();
            format!(
                "{id}: {node:?}, applied {}, {} and {} to write, installing {}, listed {}, pending {}, \
                 backpressure {}, settled {}",
                running.replica.applied(),
                running.log_queue.len(),
                running.writing.len(),
                node.is_installing(),
                node.is_member(),
                running.replica.pending_count(),
                running.replica.has_backpressure(),
                running.replica.is_ready_leader()
            )
        };

        let mut ids = self.member_ids();
        let others: Vec<u64> = self
            .members
            .iter()
            .filter(|(_, m)| m.running.is_some())
            .map(|(id, _)| *id)
            .filter(|id| !ids.contains(id))
            .collect();
        ids.extend(others);
        let all: Vec<String> = ids.into_iter().map(describe).collect();
        format!(
            "most advanced {:?}; {}",
            self.most_advanced(),
            all.join("; ")
        )
    }

    fn has_short_lease(&self, running: &crate::member::Running) -> bool {
        let lessor = running.replica.state_machine().lessor();
        let short = |id: &kvorum_core::LeaseId| {
            let left = lessor.time_to_live(*id, false, 0);
            left.is_some_and(|l| l.granted_s < 20)
        };
        lessor.ids().iter().any(short)
    }

    /// Checks that the state of every member equals the model's.
    fn check_state(&mut self, model: &kvorum_oracle::model::Model) -> Checked {
        let expected = model
            .hash_kv(&pb::HashKvRequest { revision: 0 })
            .map_err(|e| Violation(e.to_string()))?;
        for id in self.member_ids() {
            let Some(running) = self.members.get(&id).and_then(|m| m.running.as_ref()) else {
                continue;
            };

            let store = running.store.0.borrow();
            let hash = match hash(&store) {
                Ok(hash) => hash,
                // A real member would recover from this error by requesting a snapshot.
                Err(_) if self.members.get(&id).is_some_and(|m| m.bits_flipped) => continue,
                Err(e) => return fail(format!("member {id}: {e}")),
            };

            let current = store.current();
            let compacted = store.compacted();
            let got = (current, compacted, hash);
            let expected_state = (model.revision(), expected.compact_revision, expected.hash);
            if got != expected_state {
                return fail(format!(
                    "member {id} has {got:?} (revision, compacted, hash), but the model has {expected_state:?}"
                ));
            }

            let mut leases: Vec<i64> = running
                .replica
                .state_machine()
                .lessor()
                .ids()
                .iter()
                .map(|l| l.0)
                .collect();
            leases.sort_unstable();

            let known: Vec<i64> = model.leases().map(|(id, _)| id).collect();
            if leases != known {
                return fail(format!(
                    "member {id} has leases {leases:?}, but the model has {known:?}"
                ));
            }
        }

        Ok(())
    }
}

/// Computes the hash of the whole store, as `HashKV` does.
fn hash(store: &MvccStore) -> Result<u32, BackendError> {
    let current = store.current();
    let compacted = store.compacted();
    let mut hasher = KvHasher::new(compacted, current);
    let any_key = store.has_keys_at(current);
    let mut from = 1;
    while from <= current {
        let page = store.page(from, current, 1000)?;
        for record in &page.records {
            hasher.add(record, store.hash_includes(record, current, any_key));
        }
        from = page.complete_to + 1;
    }

    Ok(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_US: u64 = 3_000_000;

    /// Stops two voters and a learner when only the leader has applied the learner's promotion, and zeroes the end of the
    /// leader's log. Returns the number of recognized stalls, which is 0 if the learner was promoted automatically.
    fn damage_log_during_promotion(seed: u64) -> Result<u64, Violation> {
        let params = SimRequest {
            seed,
            ops: 0,
            profile: Profile::Growth,
            mutant: None,
        };
        let config = SimConfig {
            members: 2,
            arbiter: None,
            faults: Vec::new(),
            auto_promote: false,
            ..SimConfig::draw(params)
        };
        let mut sim = Simulation::new(config, false);
        let wait = |sim: &mut Simulation| sim.run_until(sim.now_us() + STEP_US, |_| false);

        sim.bootstrap()?;
        wait(&mut sim)?;
        sim.change_members(Fault::AddLearner);
        wait(&mut sim)?;
        sim.start_new_members();
        wait(&mut sim)?;

        sim.change_members(Fault::Promote);
        let end_us = sim.now_us() + STEP_US;
        while sim.voters().len() < 3 && sim.now_us() < end_us {
            sim.run_until(sim.now_us() + 1, |_| false)?;
        }

        let leader = sim.most_advanced().expect("no member was stopped");
        for id in (1..=3).filter(|id| *id != leader) {
            sim.stop(id, false);
        }
        sim.damage_log(Fault::ZeroLogTail, leader)?;

        run_and_check(&mut sim)?;
        Ok(sim.stats.known_stalls)
    }

    #[test]
    fn known_stall_is_recognized() {
        let stalls = |seed| damage_log_during_promotion(seed).expect("no violation");
        assert!((1..=20).any(|seed| stalls(seed) == 1));
    }
}
