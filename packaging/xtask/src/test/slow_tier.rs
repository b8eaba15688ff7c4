//! The steps of the slow tier. None depends on another, and each installs the tools that it needs.

use std::env;
use std::ffi::OsStr;
use std::hash::{BuildHasher as _, RandomState};

use anyhow::{Result, bail};

use super::selection::{Scope, Selection};
use super::{SCALE, SEED, Session, cargo_install};
use crate::dist::{self, Architecture, Format};
use crate::install::{self, Tool};
use crate::tools::{CARGO_DENY, PACKAGE_TOOLS, SLOW_TEST_TOOLS, SYSTEMD_ANALYZE, TEST_TOOLS};
use crate::workspace::{both, execute};
use crate::{chaos, kernel};

/// Name filter for the tests of the packaged binary.
const PACKAGED_TESTS: &[&str] = &["packaged::"];

/// Name filters for the tests of the binary from `cargo install`. They write keys, and sign in to the console.
const INSTALLED_TESTS: &[&str] = &[
    "browser::pages_are_accessible",
    "packaged::embeds_console_and_manual",
];

/// Name filter for the simulations whose seeds differ from run to run. They can fail for a bug that is older than the
/// commit, so the gate leaves them out.
const FRESH_SEED_TESTS: &[&str] = &["no_violations_with_fresh_seeds"];

/// Name filters for the slow tests that use client libraries and other software built on etcd.
const CLIENT_TESTS: &[&str] = &[
    "ca::clients::",
    "ca::kubernetes::",
    "client_libraries::",
    "cluster::graceful_stop::",
    "cluster::no_leader::",
    "etcdctl::",
    "manual::recipe_",
    "workflows::examples::",
];

/// Name filters for the slow tests of the console and its API.
const CONSOLE_TESTS: &[&str] = &["browser::", "console::"];

/// Name filters for the tests that the step `soak` repeats at [`SOAK_SCALE`].
const SOAK_TESTS: &[&str] = &[
    "browser::tour",
    "core_matches_model",
    "delivers_every_event_once_in_order",
    "etcd_restores_many_keys",
    "kills_lose_no_writes",
    "lagging_member_catches_up",
    "no_violations_with_arbiter",
    "no_violations_without_mutant",
    "same_seed_gives_same_run",
    "stalled_watchers_lose_no_events",
    "state_file_shrinks_after_compaction",
];
const SOAK_SCALE: &str = "4";

pub(super) type Step = (&'static str, fn(&mut Session) -> Result<()>);

const STEPS: &[Step] = &[
    ("long", long_tests),
    ("seeds", |session| fresh_seeds(session, &[])),
    ("clients", |session| slow_tests(session, CLIENT_TESTS, &[])),
    ("browser", |session| slow_tests(session, CONSOLE_TESTS, &[])),
    ("scenarios", remaining_slow_tests),
    ("soak", soak_tests),
    ("chaos", chaos_run),
    ("package", package),
    ("install", cargo_install),
    ("dependencies", cargo_deny),
    ("kernel", old_kernel),
];

pub(super) const fn all() -> &'static [Step] {
    STEPS
}

pub(super) fn named(name: &str) -> Result<Step> {
    let Some(step) = STEPS.iter().find(|(other, _)| *other == name) else {
        let names: Vec<_> = STEPS.iter().map(|(name, _)| *name).collect();
        bail!("unknown step: use one of {}", names.join(", "));
    };
    Ok(*step)
}

/// Installs these tools, and builds the tests and etcd.
fn prepare(session: &mut Session, tools: &[Tool]) -> Result<()> {
    let repo = session.repo;
    install::optional(repo, tools);
    let (tests, etcd) = both(|| session.build(), || install::etcd(repo));

    // Without Go, the tests that compare with etcd report their skips. An earlier build may be of another version.
    if let Err(error) = etcd
        && install::GO.is_installed(repo)
    {
        eprintln!("warning: {error:#}");
        session.report.skip("etcd", "Go failed to build it");
    }
    tests
}

fn long_tests(session: &mut Session) -> Result<()> {
    prepare(session, TEST_TOOLS)?;
    session.run_tests(Selection::new(Scope::Long, &[]), &[])
}

/// Draws a seed unless the caller has chosen one.
fn fresh_seeds(session: &mut Session, variables: &[(&str, &OsStr)]) -> Result<()> {
    let drawn = || (RandomState::new().hash_one(()) >> 32).to_string().into();
    let seed = env::var_os(SEED).unwrap_or_else(drawn);
    eprintln!("{SEED}={}", seed.display());

    let variables = [variables, &[(SEED, &seed)]].concat();
    session.run_tests(Selection::new(Scope::Slow, FRESH_SEED_TESTS), &variables)
}

fn slow_tests(session: &mut Session, names: &[&str], except: &[&str]) -> Result<()> {
    prepare(session, &[TEST_TOOLS, SLOW_TEST_TOOLS].concat())?;

    let scope = Scope::Slow;
    session.run_tests(
        Selection {
            scope,
            names,
            except,
        },
        &[],
    )
}

/// Runs the slow tests that no other step selects.
fn remaining_slow_tests(session: &mut Session) -> Result<()> {
    let others = [
        CLIENT_TESTS,
        CONSOLE_TESTS,
        FRESH_SEED_TESTS,
        PACKAGED_TESTS,
    ];
    slow_tests(session, &[], &others.concat())
}

fn soak_tests(session: &mut Session) -> Result<()> {
    prepare(session, TEST_TOOLS)?;

    let scale = [(SCALE, SOAK_SCALE.as_ref())];
    session.run_tests(Selection::new(Scope::All, SOAK_TESTS), &scale)?;
    fresh_seeds(session, &scale)
}

/// Runs a round on each shape of cluster, after verifying that the checks can fail. Then runs every scenario for statements.
fn chaos_run(session: &mut Session) -> Result<()> {
    let repo = session.repo;
    if !chaos::can_run(repo) {
        session
            .report
            .skip("network namespaces", "not permitted for this user");
        return Ok(());
    }

    let seed = format!("--seed={}", env::var(SEED).as_deref().unwrap_or("1"));
    let run = |arguments: &[&str]| execute(&mut chaos::command(repo, arguments)?);

    run(&["--self-test"])?;
    run(&[&seed, "--duration=100", "--auth"])?;
    run(&[&seed, "--statements"])
}

/// Builds the static binary, and tests it with its installer and in other distributions.
fn package(session: &mut Session) -> Result<()> {
    let repo = session.repo;
    install::optional(repo, &[TEST_TOOLS, PACKAGE_TOOLS].concat());
    let architecture = Architecture::of_host()?;
    if let Err(error) = architecture.check_toolchain(repo) {
        session.report.skip("package", &format!("{error:#}"));
        return Ok(());
    }

    let binary = dist::build_unoptimized(repo, &architecture)?;

    if SYSTEMD_ANALYZE.is_installed(repo) {
        dist::check_installation(repo, &binary)?;
    } else {
        session.report.skip("systemd-analyze", "not installed");
    }

    let variables = [("KVORUM_TEST_BIN", binary.as_os_str())];
    session.run_tests(Selection::new(Scope::Slow, PACKAGED_TESTS), &variables)
}

/// Installs the last commit with `cargo install`, and tests the binary without its sources.
fn cargo_install(session: &mut Session) -> Result<()> {
    prepare(session, TEST_TOOLS)?;

    let binary = cargo_install::from_git(session.repo)?;
    let variables = [("KVORUM_TEST_BIN", binary.as_os_str())];
    session.run_tests(Selection::new(Scope::All, INSTALLED_TESTS), &variables)
}

/// Builds the Debian package, and boots it under an old kernel.
fn old_kernel(session: &mut Session) -> Result<()> {
    let repo = session.repo;
    if !rustix::process::geteuid().is_root() || env::consts::ARCH != "x86_64" {
        session.report.skip("kernel", "requires root on x86-64");
        return Ok(());
    }
    if let Err(error) = install::required(repo, &[kernel::TOOLS, &[dist::MUSL_GCC]].concat()) {
        session.report.skip("kernel", &format!("{error:#}"));
        return Ok(());
    }

    let binary = dist::build_unoptimized(repo, &Architecture::of_host()?)?;
    let packages = dist::package_below(repo, &binary, &[Format::Deb], &repo.target("kernel"))?;
    kernel::run(repo, &dist::debian_package_in(&packages)?)
}

fn cargo_deny(session: &mut Session) -> Result<()> {
    let repo = session.repo;
    install::optional(repo, &[CARGO_DENY]);
    if !CARGO_DENY.is_installed(repo) {
        session.report.skip("cargo-deny", "not installed");
        return Ok(());
    }

    let deny = |verb: &str, arguments: &[&str]| {
        let config = [
            "deny",
            "--workspace",
            "--log-level=error",
            verb,
            "--config",
            "packaging/deny.toml",
        ];
        execute(repo.cargo(&config).args(arguments))
    };

    deny(
        "check",
        &["--hide-inclusion-graph", "bans", "licenses", "sources"],
    )?;

    if deny("fetch", &["db"]).is_err() {
        let reason = "failed to download the RustSec database";
        session.report.skip("advisories", reason);
        return Ok(());
    }
    deny("check", &["--disable-fetch", "advisories"])
}
