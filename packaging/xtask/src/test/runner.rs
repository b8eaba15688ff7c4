//! Runs each test in a process of its own, several at once, with a timeout.
//!
//! `cargo test` runs one binary after the other, has no timeout, and makes all tests of a binary share one limit of open
//! files. cargo-nextest solves that too, but takes longer to compile than our tests take to run.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use super::admission::{self, Budget, Demand, Ticket};
use crate::workspace::{read, write};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A test to run.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) label: String,
    pub(super) command: Command,
}

/// Limits of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Tests at once.
    pub(super) jobs: usize,
    /// What they may start together.
    pub(super) budget: Budget,
    /// Time after which a test is killed. Its wait for admission does not count.
    pub(super) timeout: Duration,
    /// No test starts after this time.
    pub(super) deadline: Option<Instant>,
}

/// The result of one test.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) label: String,
    pub(super) duration: Duration,
    pub(super) failure: Option<Failure>,
    /// What the test has reported with `kvorum_tests::skip`, as `NAME: reason`.
    pub(super) skips: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) cause: String,
    /// The file with the test's output.
    pub(super) log: PathBuf,
}

/// Runs the jobs, in their order as far as the limits allow, and passes each outcome to `report`.
///
/// The output of a failed test stays in `log_dir`.
pub(super) fn run(
    jobs: Vec<Job>,
    limits: Limits,
    log_dir: &Path,
    mut report: impl FnMut(Outcome),
) -> Result<()> {
    let mut queue = VecDeque::from(jobs);
    let mut tests: Vec<Running> = Vec::new();

    while !queue.is_empty() || !tests.is_empty() {
        if limits.deadline.is_some_and(|end| Instant::now() >= end) {
            queue.clear();
        }

        admit_waiting(&mut tests, limits.budget)?;
        if can_start(&tests, limits)
            && let Some(job) = queue.pop_front()
        {
            tests.push(Running::start(job, log_dir)?);
            continue;
        }

        thread::sleep(POLL_INTERVAL);
        for index in (0..tests.len()).rev() {
            if let Some(outcome) = tests[index].poll(limits.timeout)? {
                tests.remove(index);
                report(outcome);
            }
        }
    }

    Ok(())
}

/// Admits the waiting tests that fit, the oldest first.
fn admit_waiting(tests: &mut [Running], budget: Budget) -> Result<()> {
    for index in 0..tests.len() {
        if tests[index].is_waiting() && budget.admits(tests[index].demand, &active_demands(tests)) {
            tests[index].admit()?;
        }
    }
    Ok(())
}

/// Returns `true` if another test may start.
///
/// None starts while a test waits for members, or smaller ones would keep overtaking it. Tests that wait for a browser or
/// for the host are overtaken on purpose: they run at the end, so that the host drains only once.
fn can_start(tests: &[Running], limits: Limits) -> bool {
    let waits_for_members =
        |test: &Running| test.is_waiting() && matches!(test.demand, Demand::Members(_));
    let active = active_demands(tests);

    active.len() < limits.jobs
        && limits.budget.admits(Demand::LEAST, &active)
        && !tests.iter().any(waits_for_members)
}

/// Returns the demands of the tests that are not waiting.
fn active_demands(tests: &[Running]) -> Vec<Demand> {
    let active = tests.iter().filter(|test| !test.is_waiting());
    active.map(|test| test.demand).collect()
}

/// Where a test is in its one wait for admission.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// It has reported no demand. Most unit tests never do.
    Unreported,
    Waiting {
        since: Instant,
    },
    Admitted {
        waited: Duration,
    },
}

/// The process of a test. It stays in our process group, so that Ctrl-C reaches it and its servers.
struct Running {
    label: String,
    demand: Demand,
    phase: Phase,
    ticket: Ticket,
    child: Child,
    started: Instant,
    log: PathBuf,
}

impl Running {
    fn start(mut job: Job, log_dir: &Path) -> Result<Self> {
        // A file instead of a pipe, which a leftover server would keep open.
        let (log, output) = create_log(log_dir, &job.label)?;
        let skips = log.with_extension("skips");
        write(&skips, "")?;

        let ticket_path = log.with_extension("admission");
        let ticket = Ticket::create(ticket_path.clone())?;

        job.command.env("KVORUM_TEST_SKIP_LOG", skips);
        job.command.env(admission::VARIABLE, ticket_path);
        job.command.stdin(Stdio::null());
        job.command.stdout(output.try_clone()?).stderr(output);
        let child = job.command.spawn();

        Ok(Self {
            child: child.with_context(|| format!("failed to start {}", job.label))?,
            label: job.label,
            demand: Demand::LEAST,
            phase: Phase::Unreported,
            ticket,
            started: Instant::now(),
            log,
        })
    }

    const fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Waiting { .. })
    }

    fn admit(&mut self) -> Result<()> {
        let waited = self.waited();
        self.phase = Phase::Admitted { waited };
        self.ticket.admit()
    }

    fn waited(&self) -> Duration {
        match self.phase {
            Phase::Unreported => Duration::ZERO,
            Phase::Waiting { since } => since.elapsed(),
            Phase::Admitted { waited } => waited,
        }
    }

    fn read_demand(&mut self) -> Result<()> {
        let Some(demand) = self.ticket.demand()? else {
            return Ok(());
        };

        self.demand = demand;
        if matches!(self.phase, Phase::Unreported) {
            let since = Instant::now();
            self.phase = Phase::Waiting { since };
        }
        Ok(())
    }

    /// Returns the outcome once the test has exited, or has been killed for taking too long.
    fn poll(&mut self, timeout: Duration) -> Result<Option<Outcome>> {
        self.read_demand()?;

        let duration = self.started.elapsed().saturating_sub(self.waited());
        let cause = match self.child.try_wait()? {
            Some(status) => (!status.success()).then(|| status.to_string()),
            None if duration < timeout => return Ok(None),
            None => {
                kill_tree(Pid::from_child(&self.child));
                self.child.wait()?;
                Some("timed out".to_owned())
            }
        };

        let skip_log = self.log.with_extension("skips");
        let skips = String::from_utf8_lossy(&read(&skip_log)?).into_owned();
        fs::remove_file(skip_log)?;
        if cause.is_none() {
            fs::remove_file(&self.log)?;
        }

        Ok(Some(Outcome {
            label: self.label.clone(),
            duration,
            failure: cause.map(|cause| Failure {
                cause,
                log: self.log.clone(),
            }),
            skips: skips.lines().map(str::to_owned).collect(),
        }))
    }
}

/// Creates a new file for the output of a test. Copies of one test get different numbers.
fn create_log(dir: &Path, label: &str) -> Result<(PathBuf, File)> {
    let name = label.replace("::", "-").replace(' ', "-");
    let mut paths = (1..).map(|number| dir.join(format!("{name}-{number}.log")));
    let path = paths.find(|path| !path.exists()).expect("an endless list");

    let file =
        File::create(&path).with_context(|| format!("failed to create {}", path.display()))?;
    Ok((path, file))
}

/// Kills a process and its descendants. Any of them may have exited already, so errors are ignored.
fn kill_tree(pid: Pid) {
    // Stopped first, so that it starts no further children. Killed last, because its children would then lose their parent.
    let _ = kill_process(pid, Signal::STOP);

    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids =
        processes.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    pids.filter(|other| parent_of(*other) == Some(pid))
        .for_each(kill_tree);

    let _ = kill_process(pid, Signal::KILL);
}

fn parent_of(pid: Pid) -> Option<Pid> {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid())).ok()?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    Pid::from_raw(parent.trim().parse().ok()?)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::{env, process};

    use super::*;
    use crate::workspace::{create_empty_dir, remove_dir};

    const LIMITS: Limits = Limits {
        jobs: 3,
        budget: Budget {
            members: 4,
            browsers: 1,
        },
        timeout: Duration::from_secs(60),
        deadline: None,
    };

    fn log_dir(name: &str) -> PathBuf {
        let dir = env::temp_dir().join(format!("kvorum-runner-{name}-{}", process::id()));
        create_empty_dir(&dir).expect("a directory");
        dir
    }

    fn shell(label: &str, script: &str) -> Job {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job {
            label: label.to_owned(),
            command,
        }
    }

    #[test]
    fn reports_failures_crashes_and_skips() {
        let dir = log_dir("outcomes");
        let jobs = vec![
            shell("crashes", "kill -KILL $$"),
            shell("fails", "echo why >&2; exit 101"),
            shell("passes", "true"),
            shell("skips", r#"echo 'age: missing' >> "$KVORUM_TEST_SKIP_LOG""#),
        ];

        let mut outcomes = Vec::new();
        run(jobs, LIMITS, &dir, |outcome| outcomes.push(outcome)).expect("runs");
        outcomes.sort_by_key(|outcome| outcome.label.clone());

        let summary = outcomes
            .iter()
            .map(|outcome| (outcome.failure.is_some(), outcome.skips.join("")));
        let expected = [(true, ""), (true, ""), (false, ""), (false, "age: missing")];
        assert!(summary.eq(expected.map(|(failed, skip)| (failed, skip.to_owned()))));

        let failure = outcomes[1].failure.as_ref().expect("a failure");
        assert_eq!(read(&failure.log).expect("the log is kept"), b"why\n");
        remove_dir(&dir).expect("remove the directory");
    }

    #[test]
    fn timeout_kills_the_servers_of_a_test() {
        let dir = log_dir("timeout");
        let (mut reader, writer) = std::io::pipe().expect("a pipe");
        let mut command = Command::new("sh");
        command.args(["-c", "sh -c 'sleep 3600 & echo; wait' & wait"]);
        let child = command.stdout(writer).spawn().expect("starts");
        drop(command);
        reader.read_exact(&mut [0]).expect("the grandchild runs");

        let log = dir.join("hangs.log");
        write(&log.with_extension("skips"), "").expect("write");
        let mut test = Running {
            label: "hangs".to_owned(),
            demand: Demand::LEAST,
            phase: Phase::Unreported,
            ticket: Ticket::create(log.with_extension("admission")).expect("a file"),
            child,
            started: Instant::now(),
            log,
        };
        let outcome = test
            .poll(Duration::ZERO)
            .expect("polls")
            .expect("has ended");
        assert_eq!(outcome.failure.expect("a failure").cause, "timed out");

        // Returns once no descendant has the pipe open.
        reader.read_to_end(&mut Vec::new()).expect("reads");
        remove_dir(&dir).expect("remove the directory");
    }

    /// Returns a job that reports a demand as the harness does, and runs `script` once it is admitted.
    fn demanding(label: &str, demand: &str, script: &str) -> Job {
        let file = format!("\"${}\"", admission::VARIABLE);
        let wait = format!("echo {demand} >> {file}; flock --shared {file} true");
        shell(label, &format!("{wait}; {script}"))
    }

    #[test]
    fn tests_that_exceed_the_budget_together_take_turns() {
        let dir = log_dir("turns");
        // It fails if another copy has the directory.
        let script = format!(
            "cd '{}' && mkdir busy && sleep 0.1 && rmdir busy",
            dir.display()
        );
        let demands = ["host", "members 3", "browser", "members 3", "members 9"];
        let jobs = demands.map(|demand| demanding("turn", demand, &script));

        let mut passed = 0;
        run(jobs.into(), LIMITS, &dir, |outcome| {
            passed += usize::from(outcome.failure.is_none())
        })
        .expect("runs");
        assert_eq!(passed, demands.len());
        remove_dir(&dir).expect("remove the directory");
    }

    #[test]
    fn wait_for_admission_counts_for_no_timeout_or_duration() {
        let dir = log_dir("wait");
        let mut test = Running::start(demanding("waits", "host", "true"), &dir).expect("starts");
        while !test.is_waiting() {
            assert!(test.poll(LIMITS.timeout).expect("polls").is_none());
        }

        let wait = 2 * LIMITS.timeout;
        test.started -= wait;
        test.phase = Phase::Waiting {
            since: Instant::now() - wait,
        };
        assert!(test.poll(LIMITS.timeout).expect("polls").is_none());

        test.admit().expect("unlocks");
        test.child.wait().expect("exits");
        let outcome = test
            .poll(LIMITS.timeout)
            .expect("polls")
            .expect("has ended");
        assert!(
            outcome.failure.is_none() && outcome.duration < LIMITS.timeout,
            "{outcome:?}"
        );
        remove_dir(&dir).expect("remove the directory");
    }
}
