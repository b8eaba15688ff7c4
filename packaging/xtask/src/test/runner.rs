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

use crate::workspace::{read, write};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How much of the host a test needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    /// It mostly waits, or is short.
    Light,
    /// It keeps a cluster under load. Too many of these at once would cause elections in each other's clusters.
    Heavy,
    /// It measures latency or needs a CPU of its own, so nothing else may run.
    Exclusive,
}

/// A test to run.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) label: String,
    pub(super) command: Command,
    pub(super) demand: Demand,
}

/// Limits of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Tests at once.
    pub(super) jobs: usize,
    /// [Heavy](Demand::Heavy) tests among them.
    pub(super) heavy_jobs: usize,
    /// Time after which a test is killed.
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
    let mut waiting = VecDeque::from(jobs);
    let mut running: Vec<Running> = Vec::new();

    while !waiting.is_empty() || !running.is_empty() {
        if limits.deadline.is_some_and(|end| Instant::now() >= end) {
            waiting.clear();
        }

        let demands: Vec<Demand> = running.iter().map(|test| test.demand).collect();
        let startable = |job: &Job| can_start(job.demand, &demands, limits);
        let next = waiting.iter().position(startable);
        if let Some(job) = next.and_then(|index| waiting.remove(index)) {
            running.push(Running::start(job, log_dir)?);
            continue;
        }

        thread::sleep(POLL_INTERVAL);
        for index in (0..running.len()).rev() {
            if let Some(outcome) = running[index].poll(limits.timeout)? {
                running.swap_remove(index);
                report(outcome);
            }
        }
    }

    Ok(())
}

fn can_start(demand: Demand, running: &[Demand], limits: Limits) -> bool {
    let heavy = running.iter().filter(|other| **other == Demand::Heavy);
    let has_room = running.len() < limits.jobs && !running.contains(&Demand::Exclusive);

    match demand {
        Demand::Light => has_room,
        Demand::Heavy => has_room && heavy.count() < limits.heavy_jobs,
        Demand::Exclusive => running.is_empty(),
    }
}

/// The process of a test. It stays in our process group, so that Ctrl-C reaches it and its servers.
struct Running {
    label: String,
    demand: Demand,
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

        job.command.env("KVORUM_TEST_SKIP_LOG", skips);
        job.command.stdin(Stdio::null());
        job.command.stdout(output.try_clone()?).stderr(output);
        let child = job.command.spawn();

        Ok(Self {
            child: child.with_context(|| format!("failed to start {}", job.label))?,
            label: job.label,
            demand: job.demand,
            started: Instant::now(),
            log,
        })
    }

    /// Returns the outcome once the test has exited, or has been killed for taking too long.
    fn poll(&mut self, timeout: Duration) -> Result<Option<Outcome>> {
        let duration = self.started.elapsed();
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
        heavy_jobs: 1,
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
            demand: Demand::Light,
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
            demand: Demand::Light,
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

    #[test]
    fn demands_limit_what_runs_together() {
        use Demand::{Exclusive, Heavy, Light};

        assert!(can_start(Light, &[Heavy, Light], LIMITS));
        assert!(!can_start(Light, &[Heavy, Light, Light], LIMITS));
        assert!(!can_start(Heavy, &[Heavy], LIMITS));
        assert!(!can_start(Light, &[Exclusive], LIMITS));
        assert!(!can_start(Exclusive, &[Light], LIMITS));
        assert!(can_start(Exclusive, &[], LIMITS));
    }
}
