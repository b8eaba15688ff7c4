//! `cargo xtask chaos --statements`: checks that what kvorum says about a site is true.
//!
//! A scenario breaks a site or keeps it busy, and records each condition in a `ledger`. Meanwhile, the `observers` write
//! to the site and collect what it has `said`. Afterward, the `judge` compares the two by the times in `rules`. None of
//! this uses kvorum's health code or its types.
//!
//! To add a scenario, add a row to the table in `scenarios`.

mod hosts;
mod judge;
mod ledger;
mod observers;
mod rules;
mod said;
mod scenarios;
mod site;

use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use crate::files;
use hosts::Hosts;
use kvorum_test_support::Rng;
use ledger::{Finding, Invariant};
use rules::Seconds;
use said::now;
use scenarios::{SCENARIOS, Scenario};
use site::ScenarioCluster;

/// Delay between the first starts of two sites, because a start takes much CPU time.
const START_SPACING: Seconds = 1.5;

/// What to run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The kvorum to test.
    pub binary: PathBuf,
    /// Directory for the sites. Only those with a finding remain.
    pub dir: PathBuf,
    /// Names of the scenarios; all if it is empty. Most need a mount namespace, and some faketime or strace.
    pub scenarios: Vec<String>,
    /// Seed of the first pass over the scenarios. Each further pass adds one.
    pub seed: u64,
    /// Time for which passes are repeated; `None` for one pass. The first pass is always complete. After it, a scenario
    /// starts only if it fits into the rest.
    pub duration: Option<Duration>,
    /// Number of sites that run side by side.
    pub parallel: u32,
}

pub(crate) fn scenario_names() -> impl Iterator<Item = &'static str> {
    SCENARIOS.iter().map(|scenario| scenario.name)
}

/// Runs the scenarios, and returns one line for each finding.
///
/// # Panics
/// If a scenario is unknown, or the binary does not exist.
pub fn run(options: &Options) -> Vec<String> {
    let binary = options.binary.canonicalize().expect("the binary exists");
    fs::create_dir_all(&options.dir).expect("failed to create a directory");
    let dir = options.dir.canonicalize().expect("the directory exists");
    let queue = Queue::new(options);

    let run_lane = |lane: u32| {
        thread::sleep(Duration::from_secs_f64(f64::from(lane) * START_SPACING));
        let mut results = Vec::new();
        while let Some((scenario, seed)) = queue.take_next() {
            results.push(run_scenario(scenario, seed, &binary, &dir));
        }
        results
    };
    let run_lane = &run_lane;
    let results: Vec<Vec<String>> = thread::scope(|scope| {
        let mut lanes = Vec::new();
        for lane in 0..options.parallel {
            lanes.push(scope.spawn(move || run_lane(lane)));
        }

        let joined = lanes.into_iter().map(|lane| lane.join());
        joined
            .flat_map(|lane| lane.expect("a lane catches the panics of its scenarios"))
            .collect()
    });

    println!("{} scenarios ran", results.len());
    results.concat()
}

/// The scenarios that have yet to start, pass after pass.
struct Queue {
    /// The longest first, so that the short ones fill the gaps at the end.
    scenarios: Vec<Scenario>,
    first_seed: u64,
    deadline: Option<Seconds>,
    taken: AtomicUsize,
}

impl Queue {
    fn new(options: &Options) -> Self {
        let names = &options.scenarios;
        for name in names {
            let is_known = scenario_names().any(|known| known == name.as_str());
            assert!(is_known, "unknown scenario {name}");
        }

        let mut scenarios = SCENARIOS.to_vec();
        scenarios
            .retain(|scenario| names.is_empty() || names.iter().any(|name| name == scenario.name));
        scenarios.sort_by(|first, second| second.seconds.total_cmp(&first.seconds));

        Self {
            scenarios,
            first_seed: options.seed,
            deadline: options
                .duration
                .map(|duration| now() + duration.as_secs_f64()),
            taken: AtomicUsize::new(0),
        }
    }

    /// Returns the next scenario and its seed.
    fn take_next(&self) -> Option<(Scenario, u64)> {
        let remaining = self.deadline.map_or(0.0, |deadline| deadline - now());
        let shortest = self.scenarios.last()?;

        loop {
            let number = self.taken.fetch_add(1, Ordering::Relaxed);
            let pass = number / self.scenarios.len();
            let scenario = self.scenarios[number % self.scenarios.len()];
            if pass == 0 || scenario.seconds <= remaining {
                return Some((scenario, self.first_seed + pass as u64));
            }
            if shortest.seconds > remaining {
                return None;
            }
        }
    }
}

/// Runs a scenario on a new site. Prints its findings, and returns them.
fn run_scenario(scenario: Scenario, seed: u64, binary: &Path, parent: &Path) -> Vec<String> {
    let label = format!("{} (seed {seed})", scenario.name);
    let dir = parent.join(format!("{}-{seed}", scenario.name));
    let started = now();

    let mut site = ScenarioCluster::new(Hosts::new(&dir, binary), Rng::with_seed(seed));
    let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
        (scenario.perform)(&mut site)?;
        site.settle()
    }))
    .unwrap_or_else(|_| Err("the scenario has panicked".to_owned()));
    site.check(Invariant::Setup, outcome);

    let shared = site.ledger.clone();
    drop(site);
    let (findings, stalls) = shared.with(|ledger| (judge::judge(ledger), ledger.count_stalls()));

    let lines: Vec<String> = describe(findings, started)
        .into_iter()
        .map(|line| format!("{label}: {line}"))
        .collect();
    let summary = format!(
        "{label}: {:.0} s, {stalls} stalls of this host",
        now() - started
    );
    if lines.is_empty() {
        files::remove(&dir);
        println!("passed {summary}");
    } else {
        println!(
            "FAILED {summary}; logs and ledger: {}\n  {}",
            dir.display(),
            lines.join("\n  ")
        );
    }
    lines
}

/// Describes the first finding of each topic, with its time since the start of the scenario.
fn describe(mut findings: Vec<Finding>, started: Seconds) -> Vec<String> {
    findings.sort_by(|first, second| first.time.total_cmp(&second.time));

    let mut topics: BTreeMap<(Invariant, String), (Finding, usize)> = BTreeMap::new();
    for finding in findings {
        let key = (finding.invariant, finding.topic.clone());
        topics.entry(key).or_insert((finding, 0)).1 += 1;
    }

    let line = |(first, count): (Finding, usize)| {
        let elapsed = first.time - started;
        let detail = first.detail.replace('\n', " ");
        format!(
            "{:?} at {elapsed:.0} s (seen {count}x): {detail}",
            first.invariant
        )
    };
    topics.into_values().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_runs_however_short_the_time() {
        for duration in [None, Some(Duration::from_secs(1))] {
            let queue = Queue::new(&Options {
                binary: PathBuf::new(),
                dir: PathBuf::new(),
                scenarios: Vec::new(),
                seed: 1,
                duration,
                parallel: 1,
            });

            let taken = std::iter::from_fn(|| queue.take_next());
            assert_eq!(taken.count(), SCENARIOS.len());
        }
    }
}
