//! Which tests a step runs, in which order, and how many of them fit on the host.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::num::NonZero;
use std::thread;
use std::time::Duration;

use super::admission::Budget;
use super::binaries::{Group, Test};
use super::runner::Limits;

/// Binaries whose tests start servers.
const PROCESS_TEST_BINARIES: [&str; 3] = ["it", "in_process", "differential"];

/// Tests that the fast tier runs at [`SMALL_SCALE`], and the step `long` at their full size.
///
/// A test that takes its size from `kvorum_test_support` belongs here if it needs more than a few seconds.
pub(super) const SCALED_DOWN_TESTS: &[&str] = &[
    "bootstrap_survives_any_crash",
    "core_matches_model",
    "corruption_never_causes_raw_panic",
    "crash_keeps_records_and_applied_index_consistent",
    "crash_loses_no_flushed_data",
    "crash_preserves_exactly_acknowledged_batches",
    "credential_has_what_it_has_in_both_states_after_every_way_back",
    "delivers_every_event_once_in_order",
    "ended_access_stays_ended_and_other_access_continues",
    "every_restorable_point_is_a_state_that_existed",
    "holders_gain_nothing_and_revoked_keys_stay_revoked",
    "install_is_atomic_across_crashes",
    "kills_lose_no_writes_and_reuse_no_revisions",
    "kvorum_fuzz tests::",
    "no_violations_without_mutant",
    "random_failures_neither_repeat_nor_lose_notifications",
    "random_histories_hash_like_etcd",
    "reader_never_panics_on_corrupt_input",
    "token_never_admits_two_keys",
];

/// A value of `KVORUM_TEST_SCALE`.
pub(super) const SMALL_SCALE: &str = "0.05";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The fast tier.
    Fast,
    /// The step `long`: the tests that are marked for it, and [`SCALED_DOWN_TESTS`].
    Long,
    /// The tests of the slow tier's other steps.
    Slow,
    All,
}

impl Scope {
    /// Returns the time after which a test is taken to hang. It is generous, because other tests share the host.
    pub(super) const fn timeout(self) -> Duration {
        match self {
            Self::Fast => Duration::from_mins(4),
            Self::Long | Self::Slow | Self::All => Duration::from_mins(15),
        }
    }
}

/// A set of tests. Names match anywhere in the path of a test.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selection<'a> {
    pub(super) scope: Scope,
    /// If empty, all tests of the scope.
    pub(super) names: &'a [&'a str],
    pub(super) except: &'a [&'a str],
}

impl<'a> Selection<'a> {
    pub(super) const fn new(scope: Scope, names: &'a [&'a str]) -> Self {
        Self {
            scope,
            names,
            except: &[],
        }
    }

    pub(super) fn contains(&self, test: &Test) -> bool {
        let matches = |names: &[&str]| names.iter().any(|name| test.name.contains(name));
        let is_in_scope = match self.scope {
            Scope::Fast => test.group == Group::Fast,
            Scope::Long => test.group == Group::Long || is_scaled_down(test),
            Scope::Slow => test.group == Group::Slow,
            Scope::All => true,
        };
        is_in_scope && (self.names.is_empty() || matches(self.names)) && !matches(self.except)
    }
}

pub(super) fn is_scaled_down(test: &Test) -> bool {
    let label = test.label();
    test.group == Group::Fast && SCALED_DOWN_TESTS.iter().any(|name| label.contains(name))
}

pub(super) fn is_process_test(test: &Test) -> bool {
    PROCESS_TEST_BINARIES.contains(&test.binary.name.as_str())
}

/// Puts the process tests first, which take longest, so that the short ones fill the gaps at the end.
///
/// The tests of a module strain the host in the same way, so the modules are mixed, in the same order for every run.
pub(super) fn sort(tests: &mut [Test]) {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    tests.sort_by_cached_key(|test| (!is_process_test(test), hasher.hash_one(test.label())));
}

/// Returns the limits for this host, or for the given number of tests at once.
pub(super) fn limits(jobs: Option<NonZero<usize>>) -> Limits {
    // Most process tests wait for timers and disks, so more of them fit than there are cores. They share one disk, though.
    let cpus = thread::available_parallelism().map_or(1, NonZero::get);
    let jobs = jobs.map_or((4 * cpus).min(24), NonZero::get);

    Limits {
        jobs,
        // By default, eight members or one browser per CPU.
        budget: Budget {
            members: 2 * jobs,
            browsers: jobs.div_ceil(4),
        },
        timeout: Scope::All.timeout(),
        deadline: None,
    }
}
