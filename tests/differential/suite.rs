//! Test run: many scenarios on a few server pairs in parallel, their results, and the report.

use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use kvorum_test_support::{scaled, seed};
use kvorum_tests::reference;
use tokio::runtime;

use crate::{
    allowed_differences, allowed_watch_differences,
    messages::Rpc,
    minimize,
    runner::{Difference, RunStats, ScenarioRunner, StepOutcome},
    scenario::Scenario,
    step::Step,
};

/// Default number of requests.
const DEFAULT_REQUESTS: u64 = 8_000;
/// Number of server pairs that run concurrently.
const SERVER_PAIRS: u64 = 4;
/// Number of steps in a scenario. After that both servers are started again without data.
const SCENARIO_STEPS: usize = 1_500;
/// One in this many scenarios uses a small quota. These are short, so that only the intended requests exceed it.
const SMALL_QUOTA_EVERY: u64 = 8;
const SMALL_QUOTA_STEPS: usize = 300;

/// The run stops after this many findings, because more would be redundant.
const MAX_FINDINGS: usize = 8;

/// A scenario that exposed a difference.
pub(crate) struct Finding {
    pub(crate) seed: u64,
    pub(crate) small_quota: bool,
    pub(crate) steps: Vec<Step>,
    pub(crate) difference: Difference,
}

/// Runs the scenario of one seed.
async fn run_scenario(seed: u64, stats: &mut RunStats) -> Result<(), Box<Finding>> {
    let small_quota = seed % SMALL_QUOTA_EVERY == SMALL_QUOTA_EVERY - 1;
    let mut runner = ScenarioRunner::start(small_quota).await;
    let mut scenario = Scenario::new(seed, small_quota);
    let mut steps = Vec::new();
    let outcome = run(&mut runner, &mut scenario, small_quota, &mut steps).await;
    stats.add(&runner.stats);

    outcome.map_err(|difference| {
        Box::new(Finding {
            seed,
            small_quota,
            steps,
            difference,
        })
    })
}

async fn run(
    runner: &mut ScenarioRunner,
    scenario: &mut Scenario,
    small_quota: bool,
    steps: &mut Vec<Step>,
) -> Result<(), Difference> {
    let hash_each = std::env::var_os("KVORUM_TEST_DIFF_HASH").is_some();
    for _ in 0..if small_quota {
        SMALL_QUOTA_STEPS
    } else {
        SCENARIO_STEPS
    } {
        let streams: Vec<_> = runner
            .streams
            .iter()
            .map(|stream| stream.model.clone())
            .collect();
        let step = scenario.next(&runner.model, &streams);
        steps.push(step.clone());
        if runner.step(&step).await? == StepOutcome::Diverged {
            return Ok(());
        }
        if hash_each {
            runner.step(&Step::Call(Rpc::HashKv, Bytes::new())).await?;
        }
    }

    for step in Scenario::final_reads(&runner.model) {
        steps.push(step.clone());
        runner.step(&step).await?;
    }

    Ok(())
}

fn runtime() -> runtime::Runtime {
    runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("failed to create a runtime")
}

/// Runs scenarios starting at `seed` until `requests` were sent or there are enough findings.
fn run_all(requests: u64, seed: u64, pairs: u64) -> (RunStats, Vec<Finding>) {
    let next = AtomicU64::new(seed);
    let sent = AtomicU64::new(0);
    let all = Mutex::new((RunStats::default(), Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..pairs {
            scope.spawn(|| {
                while sent.load(Ordering::Relaxed) < requests {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let mut stats = RunStats::default();
                    let result = runtime().block_on(run_scenario(seed, &mut stats));
                    sent.fetch_add(stats.requests, Ordering::Relaxed);

                    let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
                    all.0.add(&stats);
                    if let Err(finding) = result {
                        all.1.push(*finding);
                        if all.1.len() >= MAX_FINDINGS {
                            sent.store(requests, Ordering::Relaxed);
                        }
                    }
                }
            });
        }
    });
    all.into_inner().unwrap_or_else(PoisonError::into_inner)
}

fn report(stats: &RunStats) {
    println!(
        "{} requests to each side, {} watch events compared",
        stats.requests, stats.events
    );
    for (kind, count) in &stats.kinds {
        println!("  {count:>8}  {kind}");
    }

    println!("responses:");
    for (outcome, count) in &stats.outcomes {
        println!("  {count:>8}  {outcome}");
    }

    println!("allowed differences:");
    let watch_entries = allowed_watch_differences::LIST.iter().copied();
    let call_entries = allowed_differences::LIST
        .iter()
        .map(|entry| (entry.name, entry.reason));
    for (name, reason) in call_entries.chain(watch_entries) {
        let count = stats.allowed.get(name).copied().unwrap_or(0);
        println!("  {count:>8}  {name}: {reason}");
    }

    println!("model mismatches: {}", stats.model_mismatches);
}

/// Prints all findings, then panics with the minimized first one.
fn report_findings(findings: Vec<Finding>) {
    for finding in &findings {
        let step = finding
            .steps
            .last()
            .map(Step::to_string)
            .unwrap_or_default();
        println!(
            "seed {}, step {}: {step}\n{}",
            finding.seed,
            finding.steps.len(),
            finding.difference
        );
    }
    if let Some(first) = findings.into_iter().next() {
        panic!("{}", runtime().block_on(minimize::minimize(first)));
    }
}

#[test]
#[ignore = "slow tier"]
fn responses_match_etcd() {
    let Some(etcd) = reference::etcd() else {
        return;
    };

    let requests = scaled(DEFAULT_REQUESTS);
    let seed = seed();
    let (stats, findings) = run_all(requests, seed, SERVER_PAIRS);
    println!("compared with {}:", etcd.display());
    report(&stats);
    report_findings(findings);

    for rpc in Rpc::ALL {
        let name = format!("{rpc:?}");
        assert!(stats.kinds.contains_key(&name), "{name} was never called");
    }
}
