//! Decides which tests share the host, from what their harness reports; see `kvorum_tests::admission`.
//!
//! Each test has a file that the runner keeps locked. The harness appends its demand, and then waits for that lock. The
//! lock is released only once, so a test that has been admitted never waits for another one.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};

/// The variable with the path of a test's file.
pub(super) const VARIABLE: &str = "KVORUM_TEST_ADMISSION";

/// What a test needs of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    /// It runs this many members, which mostly wait.
    Members(usize),
    /// It drives a browser. The scheduler divides the CPUs among threads, so beside the members and the loads of other
    /// tests, the one thread of a page would get too little time to show anything.
    Browser,
    /// It measures latency, so nothing else may run.
    Host,
}

impl Demand {
    /// The demand of a test that has reported none.
    pub(super) const LEAST: Self = Self::Members(1);

    fn parse(line: &str) -> Result<Self> {
        Ok(match line.split_once(' ') {
            Some(("members", count)) => Self::Members(count.parse::<usize>()?.max(1)),
            None if line == "browser" => Self::Browser,
            None if line == "host" => Self::Host,
            _ => bail!("unknown demand {line:?}"),
        })
    }
}

/// What the host can run at once: members or browsers, but not both.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) members: usize,
    pub(super) browsers: usize,
}

impl Budget {
    /// Returns `true` if a test fits beside the running ones. Any test fits on an idle host.
    pub(super) fn admits(self, demand: Demand, running: &[Demand]) -> bool {
        let mut members = 0;
        let mut browsers = 0;
        for demand in running.iter().chain([&demand]) {
            match demand {
                Demand::Members(count) => members += count,
                Demand::Browser => browsers += 1,
                Demand::Host => return running.is_empty(),
            }
        }

        let members_fit = browsers == 0 && members <= self.members;
        let browsers_fit = members == 0 && browsers <= self.browsers;
        running.is_empty() || members_fit || browsers_fit
    }
}

/// The runner's end of a test's file, which is deleted on drop.
#[derive(Debug)]
pub(super) struct Ticket {
    path: PathBuf,
    file: File,
    /// The content of the file so far.
    reports: String,
}

impl Ticket {
    pub(super) fn create(path: PathBuf) -> Result<Self> {
        let file = File::create_new(&path).and_then(|file| file.lock().map(|()| file));
        Ok(Self {
            file: file.with_context(|| format!("failed to create {}", path.display()))?,
            path,
            reports: String::new(),
        })
    }

    /// Returns the demand that the test has reported last.
    pub(super) fn demand(&mut self) -> Result<Option<Demand>> {
        self.file.read_to_string(&mut self.reports)?;

        let mut lines = self.reports.split_inclusive('\n');
        let last = lines.rfind(|line| line.ends_with('\n'));
        last.map(|line| Demand::parse(line.trim_end())).transpose()
    }

    /// Lets the test continue.
    pub(super) fn admit(&self) -> Result<()> {
        self.file.unlock().context("failed to admit a test")
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // A leftover file in the log directory does no harm.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::Demand::{Browser, Host, Members};
    use super::*;

    const BUDGET: Budget = Budget {
        members: 6,
        browsers: 2,
    };

    #[test]
    fn members_share_one_budget() {
        assert!(BUDGET.admits(Members(3), &[Members(2), Members(1)]));
        assert!(!BUDGET.admits(Members(3), &[Members(3), Members(1)]));
        assert!(BUDGET.admits(Members(7), &[]));
    }

    #[test]
    fn browsers_run_only_beside_each_other() {
        assert!(BUDGET.admits(Browser, &[Browser]));
        assert!(!BUDGET.admits(Browser, &[Browser, Browser]));
        assert!(!BUDGET.admits(Browser, &[Members(1)]));
        assert!(!BUDGET.admits(Members(1), &[Browser]));
    }

    #[test]
    fn host_is_shared_with_no_other_test() {
        assert!(BUDGET.admits(Host, &[]));
        assert!(!BUDGET.admits(Host, &[Members(1)]));
        assert!(!BUDGET.admits(Members(1), &[Host]));
    }
}
