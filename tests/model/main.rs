//! Compares the core with the model: many random operations, with every response and every watch.
//!
//! Start at `run.rs`. A failure prints the seed that reproduces it.

mod run;
mod streams;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use kvorum_oracle::under_test::response::Response;
use kvorum_proto::etcdserverpb::WatchResponse;
use kvorum_test_support::seeds;

use run::{InjectedError, Run};

const OPS: u64 = 250_000;
const OPS_PER_SEED: u64 = 2_000;

/// Runs one seed. The error says how to reproduce the failure.
fn run_seed(seed: u64) -> Result<(), String> {
    let result = Run::new(seed, None).run_steps(OPS_PER_SEED);
    result.map_err(|report| format!("{report}\nreproduce: KVORUM_TEST_SEED={seed}"))
}

/// Runs all seeds on all cores, stopping at the first failure.
fn run_seeds(seeds: Range<u64>) -> Result<(), String> {
    let next = AtomicU64::new(seeds.start);
    let workers = thread::available_parallelism().map_or(1, usize::from);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return Ok(());
            }
            if let Err(report) = run_seed(seed) {
                next.store(seeds.end, Ordering::Relaxed);
                return Err(report);
            }
        }
    };

    thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        let verdicts = workers
            .into_iter()
            .map(|worker| worker.join().expect("a run does not panic"));
        verdicts.fold(Ok(()), Result::and)
    })
}

#[test]
fn core_matches_model() {
    if let Err(report) = run_seeds(seeds(OPS / OPS_PER_SEED)) {
        panic!("the core and the model differ:\n{report}");
    }
}

/// Corrupts one response of each kind and checks that the comparison detects it.
#[test]
fn detects_injected_errors() {
    const SEEDS: u64 = 5;

    for seed in 0..SEEDS {
        Run::new(seed, None)
            .run_steps(OPS_PER_SEED)
            .expect("the run passes without an injected error");
    }

    for (description, tamper) in [
        ("a value in a range", InjectedError::Response(corrupt_value)),
        (
            "the count of a range",
            InjectedError::Response(corrupt_count),
        ),
        (
            "the revision of a put",
            InjectedError::Response(corrupt_revision),
        ),
        (
            "the branch of a txn",
            InjectedError::Response(corrupt_branch),
        ),
        ("a hash", InjectedError::Response(corrupt_hash)),
        ("a lost event", InjectedError::Watch(lose_event)),
        ("a wrong prev_kv", InjectedError::Watch(corrupt_prev_kv)),
    ] {
        let is_detected = |seed| {
            Run::new(seed, Some(tamper))
                .run_steps(OPS_PER_SEED)
                .is_err()
        };
        assert!((0..SEEDS).any(is_detected), "not detected: {description}");
    }
}

// Each function returns whether it modified the response.

fn corrupt_value(response: &mut Response) -> bool {
    let Response::Range(reply) = response else {
        return false;
    };
    let first = reply.kvs.first_mut();
    first.map(|kv| kv.value = "corrupt".into()).is_some()
}

fn corrupt_count(response: &mut Response) -> bool {
    let Response::Range(reply) = response else {
        return false;
    };
    reply.count += 1;
    true
}

fn corrupt_revision(response: &mut Response) -> bool {
    let Response::Put(reply) = response else {
        return false;
    };
    let header = reply.header.as_mut();
    header.map(|header| header.revision += 1).is_some()
}

fn corrupt_branch(response: &mut Response) -> bool {
    let Response::Txn(reply) = response else {
        return false;
    };
    reply.succeeded = !reply.succeeded;
    true
}

fn corrupt_hash(response: &mut Response) -> bool {
    let Response::HashKv(reply) = response else {
        return false;
    };
    reply.hash ^= 1;
    true
}

fn lose_event(response: &mut WatchResponse) -> bool {
    response.events.pop().is_some()
}

fn corrupt_prev_kv(response: &mut WatchResponse) -> bool {
    let events = response.events.iter_mut();
    let prev_kv = events.filter_map(|event| event.prev_kv.as_mut()).next();
    prev_kv.map(|kv| kv.version += 1).is_some()
}
