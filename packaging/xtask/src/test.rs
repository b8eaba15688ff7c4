//! `cargo xtask test`: the two tiers of checks. Every step runs, also after a failure, and a summary follows.
//!
//! A test belongs to the slow tier if it is marked `#[ignore = "slow tier"]`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write as _};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{env, slice, thread};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::Value;

use crate::console::{self, ConsoleProfile};
use crate::dist::{self, Architecture};
use crate::install::{self, Tool};
use crate::release::SSH_KEYGEN;
use crate::workspace::{Workspace, execute, join, read, stdout, write};
use crate::{build, chaos};

const NEXTEST: Tool = Tool::conda_forge("cargo-nextest", "cargo-nextest");
const CARGO_DENY: Tool = Tool::conda_forge("cargo-deny", "cargo-deny");
const MMDEBSTRAP: Tool = Tool::debian("mmdebstrap", "mmdebstrap");
const STRACE: Tool = Tool::debian("strace", "strace");
const SYSTEMD_ANALYZE: Tool = Tool::debian("systemd-analyze", "systemd");

/// Tools of both tiers. A test whose tool is missing reports a skip.
const TOOLS: &[Tool] = &[
    Tool::debian("age", "age"),
    Tool::debian("chromium", "chromium"),
    Tool::debian("curl", "curl"),
    Tool::debian("faketime", "faketime"),
    Tool::debian("ip", "iproute2"),
    Tool::debian("node", "nodejs"),
    Tool::debian("npm", "npm"),
    Tool::debian("openssl", "openssl"),
    Tool::debian("pebble", "pebble"),
    STRACE,
];

const SLOW_TEST_TOOLS: &[Tool] = &[
    SSH_KEYGEN,
    Tool::debian("etcdctl", "etcd-client"),
    Tool::debian("javac", "default-jdk-headless"),
    Tool::conda_forge("kube-apiserver", "kubernetes-server"),
    Tool::conda_forge("minio", "minio-server"),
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

/// The cargo subcommand that builds the tests, and with them the server.
const BUILD_TESTS: [&str; 2] = ["test", "--no-run"];

/// Time between the progress lines of a step, if the output is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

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

/// Name filters for the tests that the fast tier runs briefly, and the slow tier at [`SOAK_SCALE`].
const SOAK_TESTS: &[&str] = &[
    "browser::tour",
    "core_matches_model",
    "delivers_every_event_once_in_order",
    "etcd_restores_many_keys",
    "kills_lose_no_writes",
    "lagging_member_catches_up",
    "no_violations_with",
    "same_seed_gives_same_run",
    "stalled_watchers_lose_no_events",
    "state_file_shrinks_after_compaction",
];
const SOAK_SCALE: &str = "4";

type Step = (&'static str, fn(&Workspace) -> Result<()>);

/// Stages run in order, and the steps of a stage side by side.
const FAST_TIER: &[&[Step]] = &[
    &[
        ("format", format),
        ("tools", tools),
        ("build", build_tests),
        ("console", console_checks),
    ],
    &[("clippy", clippy)],
    &[("tests", fast_tests)],
];

/// The parts of the slow tier. They run in order, and none depends on another.
const SLOW_TIER: &[Step] = &[
    ("clients", |repo| slow_tests(repo, CLIENT_TESTS)),
    ("browser", |repo| slow_tests(repo, CONSOLE_TESTS)),
    ("scenarios", remaining_slow_tests),
    ("soak", soak_tests),
    ("chaos", chaos_run),
    ("package", package),
    ("dependencies", cargo_deny),
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run the slow tier instead, whose steps are clients, browser, scenarios, soak, chaos, package and dependencies
    #[arg(long)]
    slow: bool,
    /// Run only this step of the tier
    #[arg(long, value_name = "STEP")]
    only: Option<String>,
    /// Run only one step of the slow tier, which the commit determines
    #[arg(long, requires = "slow", conflicts_with = "only")]
    sample: bool,
    /// Run only the tests whose names contain this text, of both tiers
    #[arg(value_name = "NAME", conflicts_with_all = ["slow", "only"])]
    names: Vec<String>,
}

pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    let repo = &repo.with_lints();
    let stages = select_stages(repo, options)?;

    install::required(repo, &[build::C_COMPILER])?;
    install::optional(repo, &[NEXTEST]);
    fs::create_dir_all(repo.target("")).context("failed to create the target directory")?;
    write(&repo.target(SKIP_LOG), "")?;

    if !options.names.is_empty() {
        let names: Vec<&str> = options.names.iter().map(String::as_str).collect();
        prepare_tests(repo, &[])?;
        return execute(tests(repo, &["--include-ignored"]).args(names));
    }

    let mut results = Vec::new();
    for stage in stages {
        thread::scope(|scope| {
            let running: Vec<_> = stage
                .iter()
                .map(|step| scope.spawn(|| run_step(repo, *step)))
                .collect();
            results.extend(running.into_iter().map(join));
        });
    }

    summarize(repo, &results)
}

/// Returns the stages that the options select.
fn select_stages(repo: &Workspace, options: &Options) -> Result<Vec<&'static [Step]>> {
    let tier: Vec<&[Step]> = if options.slow {
        SLOW_TIER.chunks(1).collect()
    } else {
        FAST_TIER.to_vec()
    };

    if options.sample {
        return Ok(vec![tier[number_of_commit(repo)? % tier.len()]]);
    }
    let Some(only) = &options.only else {
        return Ok(tier);
    };

    let steps = || tier.iter().flat_map(|stage| stage.iter());
    let Some(step) = steps().find(|(name, _)| name == only) else {
        let names: Vec<_> = steps().map(|(name, _)| *name).collect();
        bail!("unknown step: use one of {}", names.join(", "));
    };
    Ok(vec![slice::from_ref(step)])
}

/// Returns a number that depends only on the content of the checked-out commit.
fn number_of_commit(repo: &Workspace) -> Result<usize> {
    let tree = stdout(repo.command("git").args(["rev-parse", "HEAD^{tree}"]))?;
    let digits = tree.get(..7).context("git printed no object name")?;
    Ok(usize::from_str_radix(digits, 16)?)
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

/// Installs what the tests of both tiers need, and builds the etcd that they compare with.
fn tools(repo: &Workspace) -> Result<()> {
    install::optional(repo, TOOLS);
    install::etcd(repo)
        .map(drop)
        .or_else(|error| skip(repo, "etcd", &format!("{error:#}")))
}

fn build_tests(repo: &Workspace) -> Result<()> {
    execute(&mut repo.cargo(&BUILD_TESTS))
}

/// Builds the console, and tests its logic. That is in plain functions, which need no browser.
fn console_checks(repo: &Workspace) -> Result<()> {
    console::build(repo, ConsoleProfile::Dev)?;
    execute(&mut console_on_host(repo, test_runner(repo)))
}

/// Fails if clippy or rustc has warned of anything. Cargo repeats the warnings of a build that is up to date.
fn clippy(repo: &Workspace) -> Result<()> {
    install::rust_target(repo, console::TARGET)?;
    let builds = [
        repo.cargo(&BUILD_TESTS),
        console::cargo(repo, &["build"], ConsoleProfile::Dev, console::TARGET),
        console_on_host(repo, &BUILD_TESTS),
    ];

    let mut warnings = BTreeSet::new();
    for mut build in builds {
        let output = build.args(["--quiet", "--message-format=json"]).output();
        let output = output.context("failed to start cargo")?;
        warnings.extend(diagnostics(&String::from_utf8_lossy(&output.stdout)));

        if !output.status.success() {
            warnings.insert(String::from_utf8_lossy(&output.stderr).into_owned());
        }
    }

    warnings.iter().for_each(|warning| eprint!("{warning}"));
    ensure!(warnings.is_empty(), "{} warnings or errors", warnings.len());
    Ok(())
}

/// Returns the text of each compiler message in cargo's JSON output.
fn diagnostics(json_lines: &str) -> Vec<String> {
    let text = |line| {
        let line: Value = serde_json::from_str(line).ok()?;
        Some(line["message"]["rendered"].as_str()?.to_owned())
    };
    json_lines.lines().filter_map(text).collect()
}

fn console_on_host(repo: &Workspace, subcommand: &[&str]) -> Command {
    console::cargo(repo, subcommand, ConsoleProfile::Dev, "host-tuple")
}

/// Brings the tools and the console up to date, for tests that run without the steps before them.
fn prepare_tests(repo: &Workspace, extra_tools: &[Tool]) -> Result<()> {
    install::optional(repo, extra_tools);
    tools(repo)?;
    console::build(repo, ConsoleProfile::Dev).map(drop)
}

fn fast_tests(repo: &Workspace) -> Result<()> {
    execute(&mut tests(repo, &[]))
}

fn slow_tests(repo: &Workspace, filters: &[&str]) -> Result<()> {
    prepare_tests(repo, SLOW_TEST_TOOLS)?;
    execute(tests(repo, &["--ignored"]).args(filters))
}

/// Runs the slow tests that no other step selects.
fn remaining_slow_tests(repo: &Workspace) -> Result<()> {
    let others = [CLIENT_TESTS, CONSOLE_TESTS, &[PACKAGED_TESTS]].concat();
    let filters: Vec<&str> = others
        .into_iter()
        .flat_map(|name| ["--skip", name])
        .collect();
    slow_tests(repo, &filters)
}

fn soak_tests(repo: &Workspace) -> Result<()> {
    prepare_tests(repo, &[])?;
    execute(tests(repo, SOAK_TESTS).env("KVORUM_TEST_SCALE", SOAK_SCALE))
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
    install::optional(repo, &[MMDEBSTRAP, STRACE, SYSTEMD_ANALYZE]);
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
    install::optional(repo, &[CARGO_DENY]);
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
