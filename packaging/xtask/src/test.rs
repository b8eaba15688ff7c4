//! `cargo xtask test`: the two tiers of checks. Every step runs, also after a failure, and a summary follows.
//!
//! A test belongs to the slow tier if it is marked `#[ignore = "slow tier"]`.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write as _};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::console::{self, ConsoleProfile};
use crate::dist::{self, Architecture};
use crate::install::{self, Tool};
use crate::release::SSH_KEYGEN;
use crate::workspace::{Workspace, execute, join, read, write};
use crate::{build, chaos};

const NEXTEST: Tool = Tool::conda_forge("cargo-nextest", "cargo-nextest");
const CARGO_DENY: Tool = Tool::conda_forge("cargo-deny", "cargo-deny");
const SYSTEMD_ANALYZE: Tool = Tool::debian("systemd-analyze", "systemd");

/// Tools of both tiers. A test whose tool is missing reports a skip.
const TOOLS: &[Tool] = &[
    NEXTEST,
    Tool::debian("age", "age"),
    Tool::debian("chromium", "chromium"),
    Tool::debian("curl", "curl"),
    Tool::debian("faketime", "faketime"),
    Tool::debian("ip", "iproute2"),
    Tool::debian("node", "nodejs"),
    Tool::debian("npm", "npm"),
    Tool::debian("openssl", "openssl"),
    Tool::debian("pebble", "pebble"),
    Tool::debian("strace", "strace"),
];

const SLOW_TIER_TOOLS: &[Tool] = &[
    CARGO_DENY,
    SSH_KEYGEN,
    SYSTEMD_ANALYZE,
    Tool::debian("etcdctl", "etcd-client"),
    Tool::debian("javac", "default-jdk-headless"),
    Tool::conda_forge("kube-apiserver", "kubernetes-server"),
    Tool::conda_forge("minio", "minio-server"),
    Tool::debian("mmdebstrap", "mmdebstrap"),
    Tool::debian("mvn", "maven"),
    Tool::debian("nginx", "nginx-light").probed_with(&["-v"]),
    Tool::conda_forge("prometheus", "prometheus"),
    Tool::debian("protoc", "protobuf-compiler"),
    Tool::debian("protoc", "libprotobuf-dev")
        .probed_with(&["-o/dev/null", "google/protobuf/descriptor.proto"]),
    Tool::debian("python3", "python3-venv").probed_with(&["-c", "import ensurepip"]),
];

/// The skips that are no failure with `CI=true`. The tests read the same file.
const ALLOWED_SKIPS: &str = include_str!("../../../tests/allowed-skips.txt");

/// File below `target/` that has one line for each skip of this run.
const SKIP_LOG: &str = "test-skips.txt";

/// Name filter for the tests of the packaged binary, which run in a step of their own.
const PACKAGED_TESTS: &str = "packaged::";

/// Time between the progress lines of a step, if the output is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

type Step = (&'static str, fn(&Workspace) -> Result<()>);

/// Stages run in order, and the steps of a stage side by side.
type Tier = &'static [&'static [Step]];

const FAST_TIER: Tier = &[
    &[("format", format)],
    &[("clippy", clippy), ("console", console_tests)],
    &[("build", build_all)],
    &[("tests", fast_tests)],
];

const SLOW_TIER: Tier = &[
    &[("dependencies", cargo_deny)],
    &[("build", build_all)],
    &[("tests", slow_tests)],
    &[("chaos", chaos_run)],
    &[("package", package)],
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run the slow tier instead: soak tests, chaos, client libraries, differential tests, packaging, all browser suites
    #[arg(long)]
    slow: bool,
    /// Run only this step of the tier
    #[arg(long, value_name = "STEP")]
    only: Option<String>,
}

pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    let tier = if options.slow { SLOW_TIER } else { FAST_TIER };
    let is_selected = |(name, _): &&Step| options.only.as_ref().is_none_or(|only| only == name);
    if !tier.concat().iter().any(|step| is_selected(&step)) {
        let names: Vec<_> = tier.concat().into_iter().map(|(name, _)| name).collect();
        bail!("unknown step: use one of {}", names.join(", "));
    }

    let extra_tools = if options.slow { SLOW_TIER_TOOLS } else { &[] };
    install::optional(repo, &[TOOLS, extra_tools].concat());
    fs::create_dir_all(repo.target("")).context("failed to create the target directory")?;
    write(&repo.target(SKIP_LOG), "")?;

    let mut results = Vec::new();
    for stage in tier {
        thread::scope(|scope| {
            let steps = stage.iter().filter(is_selected);
            let running: Vec<_> = steps
                .map(|step| scope.spawn(|| run_step(repo, *step)))
                .collect();
            results.extend(running.into_iter().map(join));
        });
    }

    summarize(repo, &results)
}

fn run_step(repo: &Workspace, (name, step): Step) -> (&'static str, Result<()>, Duration) {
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

    let result = step(repo);
    drop(running);
    (name, result, start.elapsed())
}

fn summarize(repo: &Workspace, results: &[(&str, Result<()>, Duration)]) -> Result<()> {
    eprintln!("\n==> summary");
    for (name, result, duration) in results {
        let seconds = duration.as_secs();
        match result {
            Ok(()) => eprintln!("ok      {name} ({seconds} s)"),
            Err(error) => eprintln!("FAILED  {name} ({seconds} s): {error:#}"),
        }
    }

    for skip in String::from_utf8_lossy(&read(&repo.target(SKIP_LOG))?).lines() {
        eprintln!("SKIPPED {skip}");
    }

    let failed = results
        .iter()
        .filter(|(_, result, _)| result.is_err())
        .count();
    ensure!(failed == 0, "{failed} of {} steps failed", results.len());
    Ok(())
}

/// Records that a check could not run. With `CI=true` that is an error, unless the check is an allowed skip.
fn skip(repo: &Workspace, name: &str, reason: &str) -> Result<()> {
    let is_ci = env::var_os("CI").is_some_and(|value| value == "true");
    let is_allowed = ALLOWED_SKIPS
        .lines()
        .any(|line| line.starts_with(&format!("{name}: ")));
    ensure!(
        !is_ci || is_allowed,
        "{name} cannot be skipped in CI: {reason}"
    );

    let log = File::options().append(true).open(repo.target(SKIP_LOG));
    log.and_then(|mut log| log.write_all(format!("{name}: {reason}\n").as_bytes()))
        .context("failed to report a skip")
}

fn format(repo: &Workspace) -> Result<()> {
    execute(&mut repo.cargo(&["fmt", "--all", "--check"]))
}

fn clippy(repo: &Workspace) -> Result<()> {
    let arguments = ["--all-targets", "--", "--deny=warnings"];
    let server = execute(repo.cargo(&["clippy"]).args(arguments));
    let console = execute(console_on_host(repo, &["clippy"]).args(arguments));
    server.and(console)
}

fn build_all(repo: &Workspace) -> Result<()> {
    build::server(repo)?;
    execute(&mut repo.cargo(&["test", "--no-run"]))?;

    install::etcd(repo)
        .map(drop)
        .or_else(|error| skip(repo, "etcd", &format!("{error:#}")))
}

/// The console's logic is in plain functions, which are tested without a browser.
fn console_tests(repo: &Workspace) -> Result<()> {
    execute(&mut console_on_host(repo, test_runner(repo)))
}

fn console_on_host(repo: &Workspace, subcommand: &[&str]) -> Command {
    console::cargo(repo, subcommand, ConsoleProfile::Dev, "host-tuple")
}

fn fast_tests(repo: &Workspace) -> Result<()> {
    execute(&mut tests(repo, &[]))
}

fn slow_tests(repo: &Workspace) -> Result<()> {
    execute(&mut tests(repo, &["--ignored", "--skip", PACKAGED_TESTS]))
}

/// Runs a round on each shape of cluster, after verifying that the checks can fail.
fn chaos_run(repo: &Workspace) -> Result<()> {
    if !chaos::can_run(repo) {
        return skip(repo, "network namespaces", "this user cannot create them");
    }

    execute(&mut chaos::command(repo, &["--self-test"])?)?;
    execute(&mut chaos::command(
        repo,
        &["--seed=1", "--duration=100", "--auth"],
    )?)
}

/// Builds the static binary, and tests it with its installer and in other distributions.
fn package(repo: &Workspace) -> Result<()> {
    let architecture = Architecture::of_host()?;
    if let Err(error) = architecture.install_toolchain(repo) {
        return skip(repo, "package", &format!("{error:#}"));
    }

    let binary = dist::build_unoptimized(repo, &architecture)?;

    if SYSTEMD_ANALYZE.is_installed(repo) {
        dist::check_installation(repo, &binary)?;
    } else {
        skip(repo, "systemd unit", "systemd-analyze is missing")?;
    }

    execute(tests(repo, &["--ignored", PACKAGED_TESTS]).env("KVORUM_TEST_BIN", binary))
}

fn cargo_deny(repo: &Workspace) -> Result<()> {
    if !CARGO_DENY.is_installed(repo) {
        return skip(repo, "cargo-deny", "it is not installed");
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

    match deny("fetch", &["db"]) {
        Ok(()) => deny("check", &["--disable-fetch", "advisories"]),
        Err(_) => skip(
            repo,
            "advisories",
            "failed to download the RustSec database",
        ),
    }
}

/// Returns the cargo subcommand that runs tests. Compiling nextest takes too long, so it is optional.
fn test_runner(repo: &Workspace) -> &'static [&'static str] {
    if NEXTEST.is_installed(repo) {
        &["nextest", "run"]
    } else {
        &["test", "--no-fail-fast"]
    }
}

/// Creates the command that runs the workspace's tests. Both runners understand these `filters` of libtest.
fn tests(repo: &Workspace, filters: &[&str]) -> Command {
    let mut cargo = repo.cargo(test_runner(repo));
    cargo.arg("--").args(filters);
    cargo.env("KVORUM_TEST_SKIP_LOG", repo.target(SKIP_LOG));
    cargo
}
