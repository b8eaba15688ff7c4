//! `cargo xtask test`: builds and runs the tests, for users and for CI alike.
//!
//! `binaries` finds the tests, `selection` chooses and orders them, `runner` runs them as far as `admission` allows, and
//! `report` prints the results. The fast tier is the default; `slow_tier` has the steps of the other one.

mod admission;
mod binaries;
mod cargo_install;
mod report;
mod runner;
mod selection;
mod slow_tier;

use std::ffi::OsStr;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, IsTerminal as _};
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{env, iter, process, thread};

use anyhow::{Result, ensure};
use clap::Args;
use rustix::fs::Mode;

use crate::console::{self, ConsoleProfile};
use crate::workspace::{Workspace, both, create_empty_dir};
use crate::{build, install};

use binaries::{Group, Test};
use report::Report;
use runner::{Job, Limits};
use selection::{Scope, Selection};

/// The variables that set the size and the seed of the random tests; see `tests/support`.
const SCALE: &str = "KVORUM_TEST_SCALE";
const SEED: &str = "KVORUM_TEST_SEED";

/// File in the log directory with the result and the duration of every test.
const RESULTS: &str = "results.txt";

/// Time between the progress lines of a step, if the output is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// Least number of copies of a test that a stress run starts at once.
const STRESS_COPIES: usize = 2;

const MORE_TESTS: &str = "\
This was the fast tier. There are more tests:
  cargo xtask test --slow --only long   the long tests, and the random ones at full size; CI always runs them
  cargo xtask test --slow               the whole slow tier";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run the slow tier instead, whose steps are long, seeds, clients, browser, scenarios, soak, chaos, package, install, dependencies and kernel
    #[arg(long)]
    slow: bool,
    /// Run only this step of the slow tier
    #[arg(long, value_name = "STEP", requires = "slow")]
    only: Option<String>,
    /// Repeat the named tests, or the process tests that CI always runs, in several copies at once
    #[arg(long, conflicts_with = "slow")]
    stress: bool,
    /// Time for which --stress starts tests
    #[arg(long, default_value_t = 5, requires = "stress")]
    minutes: u16,
    /// Tests to run at once; together they may start twice as many members [default: four per CPU, at most 24]
    #[arg(long, short, value_name = "COUNT")]
    jobs: Option<NonZero<usize>>,
    /// Fail if a test is skipped, unless tests/allowed-skips.txt gives a reason
    #[arg(long)]
    no_skips: bool,
    /// Run only the tests whose names contain this text, of both tiers
    #[arg(value_name = "NAME", conflicts_with = "slow")]
    names: Vec<String>,
}

pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    install::check(repo, &[build::C_COMPILER])?;
    let mut session = Session::new(repo, selection::limits(options.jobs))?;

    if options.slow {
        let steps = match &options.only {
            Some(name) => vec![slow_tier::named(name)?],
            None => slow_tier::all().to_vec(),
        };
        for (name, step) in steps {
            session.step(name, step);
        }
        return session.finish(options.no_skips);
    }

    let names: Vec<&str> = options.names.iter().map(String::as_str).collect();
    let scope = if names.is_empty() && !options.stress {
        Scope::Fast
    } else {
        Scope::All
    };
    let selection = Selection::new(scope, &names);

    let has_built = session.step("build", |session| session.build());
    if has_built && options.stress {
        let duration = Duration::from_mins(options.minutes.into());
        session.step("stress", |session| session.stress(selection, duration));
    } else if has_built {
        session.step("tests", |session| session.run_tests(selection, &[]));
        session.is_fast_tier = scope == Scope::Fast;
    }

    session.finish(options.no_skips)
}

/// Runs the tests of both tiers that have one of these names, with another binary as the server. A skip is a failure.
pub(crate) fn run_with_server(repo: &Workspace, names: &[&str], server: &OsStr) -> Result<()> {
    let mut session = Session::new(repo, selection::limits(None))?;
    session.step("tests", |session| {
        session.build()?;
        let selection = Selection::new(Scope::All, names);
        session.run_tests(selection, &[("KVORUM_TEST_BIN", server)])
    });
    session.finish(true)
}

/// One call of the task: its steps so far, and the results of their tests.
struct Session<'a> {
    repo: &'a Workspace,
    limits: Limits,
    /// Has the output of the failed tests, and [`RESULTS`].
    log_dir: PathBuf,
    steps: Vec<(&'static str, Result<()>, Duration)>,
    report: Report,
    /// Whether the tests are exactly those of the fast tier.
    is_fast_tier: bool,
}

impl<'a> Session<'a> {
    fn new(repo: &'a Workspace, limits: Limits) -> Result<Self> {
        // The tests check the modes of files, and kvorum rejects directories that a group can write to.
        rustix::process::umask(Mode::from_raw_mode(0o022));

        // Several calls may run at once, and a later one must not delete the logs that an earlier summary names.
        let log_dir = repo.target(&format!("test-logs/{}", process::id()));
        create_empty_dir(&log_dir)?;

        if repo.path().to_string_lossy().contains(char::is_whitespace) {
            eprintln!("warning: a few tests fail in a directory whose path has a space");
        }

        Ok(Self {
            repo,
            limits,
            log_dir,
            steps: Vec::new(),
            report: Report::new(),
            is_fast_tier: false,
        })
    }

    /// Runs a step and records its result. Returns `true` if it has succeeded.
    fn step(&mut self, name: &'static str, step: impl FnOnce(&mut Self) -> Result<()>) -> bool {
        eprintln!("\n==> {name}");
        let start = Instant::now();

        // Without a terminal, cargo has no progress bar, and prints nothing while it compiles one large crate.
        let (running, ended) = mpsc::channel::<()>();
        if !io::stderr().is_terminal() {
            thread::spawn(move || {
                while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    eprintln!("==> {name}: running for {} s", start.elapsed().as_secs());
                }
            });
        }

        let failed_before = self.report.failed();
        let result = step(self).and_then(|()| {
            let failed = self.report.failed() - failed_before;
            ensure!(failed == 0, "{failed} tests failed");
            Ok(())
        });
        drop(running);

        let has_succeeded = result.is_ok();
        self.steps.push((name, result, start.elapsed()));
        has_succeeded
    }

    /// Builds the tests and what they run: the server and the console.
    fn build(&self) -> Result<()> {
        let repo = self.repo;

        // Each build has long stretches that use one core.
        let (tests, console) = both(
            || binaries::build(repo),
            || console::build(repo, ConsoleProfile::Dev),
        );
        tests.and(console).map(drop)
    }

    /// Runs each selected test once, with these additional environment variables.
    fn run_tests(&mut self, selection: Selection, variables: &[(&str, &OsStr)]) -> Result<()> {
        let tests = self.select(selection)?;
        eprintln!(
            "running {} tests, {} at once",
            tests.len(),
            self.limits.jobs
        );

        let mut jobs: Vec<Job> = tests.iter().map(|test| self.job(test)).collect();
        let scales_down = selection.scope == Scope::Fast && env::var_os(SCALE).is_none();
        for (job, test) in jobs.iter_mut().zip(&tests) {
            job.command.envs(variables.iter().copied());
            if scales_down && selection::is_scaled_down(test) {
                job.command.env(SCALE, selection::SMALL_SCALE);
            }
        }

        let limits = Limits {
            timeout: selection.scope.timeout(),
            ..self.limits
        };
        self.run_jobs(jobs, limits)
    }

    /// Repeats the selected tests for this long. Without names, these are the process tests.
    fn stress(&mut self, selection: Selection, duration: Duration) -> Result<()> {
        let mut tests = self.select(selection)?;
        if selection.names.is_empty() {
            tests.retain(|test| selection::is_process_test(test) && test.group != Group::Slow);
        }

        let deadline = Instant::now() + duration;
        let limits = Limits {
            deadline: Some(deadline),
            ..self.limits
        };
        // With few tests, a round has more copies, so that most of it runs at full load.
        let copies = STRESS_COPIES.max(4 * limits.jobs / tests.len());
        eprintln!("repeating {} tests, {} at once", tests.len(), limits.jobs);

        while Instant::now() < deadline {
            // In a random order, because the time may not suffice for a whole round.
            let shuffle = RandomState::new();
            tests.sort_by_cached_key(|test| shuffle.hash_one(test.label()));

            let round = tests.iter().flat_map(|test| iter::repeat_n(test, copies));
            let jobs = round.map(|test| self.job(test)).collect();
            self.run_jobs(jobs, limits)?;
        }

        let not_run = tests.len() - self.report.distinct_tests();
        if not_run > 0 {
            eprintln!("warning: the time did not suffice for {not_run} of the tests");
        }
        Ok(())
    }

    fn select(&self, selection: Selection) -> Result<Vec<Test>> {
        let mut tests = binaries::list(self.repo)?;
        for name in selection.names {
            let is_known = tests.iter().any(|test| test.name.contains(name));
            ensure!(is_known, "no test has `{name}` in its name");
        }

        for name in selection::SCALED_DOWN_TESTS {
            let is_known = tests.iter().any(|test| test.label().contains(name));
            ensure!(is_known, "SCALED_DOWN_TESTS has `{name}`, which is no test");
        }

        tests.retain(|test| selection.contains(test));
        ensure!(!tests.is_empty(), "no test is selected");
        selection::sort(&mut tests);
        Ok(tests)
    }

    fn job(&self, test: &Test) -> Job {
        Job {
            label: test.label(),
            command: test.command(self.repo),
        }
    }

    fn run_jobs(&mut self, jobs: Vec<Job>, limits: Limits) -> Result<()> {
        runner::run(jobs, limits, &self.log_dir, |outcome| {
            self.report.add(outcome)
        })
    }

    /// Prints the summary. Fails if a step has failed, or if a skip is not allowed.
    fn finish(mut self, denies_skips: bool) -> Result<()> {
        let results = self.log_dir.join(RESULTS);
        self.report.save(&results)?;

        eprintln!("\n==> summary; each test is in {}", results.display());
        for (name, result, duration) in &self.steps {
            let seconds = duration.as_secs();
            match result {
                Ok(()) => eprintln!("ok      {name} ({seconds} s)"),
                Err(error) => eprintln!("FAILED  {name} ({seconds} s): {error:#}"),
            }
        }
        if self.is_fast_tier {
            self.report.list_outgrown();
        }
        self.report.summarize();
        if self.is_fast_tier {
            eprintln!("{MORE_TESTS}");
        }

        let failed = self
            .steps
            .iter()
            .filter(|(_, result, _)| result.is_err())
            .count();
        ensure!(failed == 0, "{failed} of {} steps failed", self.steps.len());
        if denies_skips {
            self.report.deny_skips()?;
        }
        Ok(())
    }
}
