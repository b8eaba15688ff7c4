//! `cargo xtask fuzz`: runs the targets of `tests/fuzz` with cargo-fuzz, one after the other.

use std::fs;
use std::path::{self, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, value_parser};

use crate::install::{self, Tool};
use crate::workspace::{Workspace, create_empty_dir, execute, read, write};

const CARGO_FUZZ: (&str, &str) = ("cargo-fuzz", "0.13.1");

/// The cargo-fuzz package, which is not a member of the workspace.
const PACKAGE: &str = "tests/fuzz/libfuzzer";

const BUILD_FLAGS: [&str; 4] = [
    // Sanitizers need a nightly toolchain, and find little in safe Rust.
    "--sanitizer=none",
    // The package's release profile enables the assertions.
    "--release",
    // Dependencies such as redb behave differently under `cfg(fuzzing)`.
    "--no-cfg-fuzzing",
    "--codegen-units=16",
];

const LIBFUZZER_FLAGS: [&str; 3] = [
    "-rss_limit_mb=512",
    // Seconds per input; far above the normal time, even on a loaded host.
    "-timeout=25",
    "-print_final_stats=1",
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Targets to fuzz [default: all]
    targets: Vec<String>,
    /// Duration for each target. The default shows that a target works; new bugs need longer runs
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Run one target on this input only
    #[arg(long, value_name = "FILE")]
    replay: Option<PathBuf>,
}

/// Runs the selected targets. Fails if any of them crashes.
pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    ensure!(
        options.replay.is_none() || options.targets.len() == 1,
        "--replay needs exactly one target"
    );

    let fuzzer = CargoFuzz::install(repo)?;
    let mut targets = fuzzer.list()?;
    if let Some(unknown) = options.targets.iter().find(|name| !targets.contains(name)) {
        bail!(
            "unknown target {unknown:?}: use one of {}",
            targets.join(", ")
        );
    }
    targets.retain(|name| options.targets.is_empty() || options.targets.contains(name));

    if let Some(input) = &options.replay {
        return execute(
            fuzzer
                .command("run", &targets[0])
                .arg(path::absolute(input)?),
        );
    }

    let mut crashed = Vec::new();
    for target in &targets {
        // A separate step, so that a build error is not reported as a crash.
        execute(&mut fuzzer.command("build", target))?;

        eprintln!("\n==> {target} for {} s", options.seconds);
        if !fuzzer.fuzz(target, options.seconds)? {
            crashed.push(target.as_str());
        }
    }

    ensure!(
        crashed.is_empty(),
        "crashed: {}\nThe inputs are in {PACKAGE}/artifacts. Reproduce with `cargo xtask fuzz TARGET --replay FILE`.",
        crashed.join(", ")
    );
    eprintln!("fuzzed {} targets without a crash", targets.len());
    Ok(())
}

struct CargoFuzz<'a> {
    repo: &'a Workspace,
    program: PathBuf,
    package: PathBuf,
}

impl<'a> CargoFuzz<'a> {
    fn install(repo: &'a Workspace) -> Result<Self> {
        install::required(repo, &[Tool::debian("g++", "g++")])?;
        let program = install::cargo_tool(repo, CARGO_FUZZ)?;

        // Start from the workspace's lock file, so that the fuzzers test the dependency versions that we ship.
        let package = repo.path().join(PACKAGE);
        let lock_file = read(&repo.path().join("Cargo.lock"))?;
        write(&package.join("Cargo.lock"), lock_file)?;

        Ok(Self {
            repo,
            program,
            package,
        })
    }

    fn subcommand(&self, name: &str) -> Command {
        let mut command = self.repo.command(&self.program);
        command.current_dir(&self.package);
        command.arg(name).arg("--fuzz-dir").arg(&self.package);
        command
    }

    /// Creates a `build` or `run` command. Instrumented builds have their own target directory.
    fn command(&self, subcommand: &str, target: &str) -> Command {
        let mut command = self.subcommand(subcommand);
        command.args(BUILD_FLAGS).env("RUST_BACKTRACE", "1");
        command.arg("--target-dir").arg(self.repo.target("fuzz"));
        command.arg(target);
        command
    }

    fn list(&self) -> Result<Vec<String>> {
        let output = self
            .subcommand("list")
            .stderr(Stdio::inherit())
            .output()
            .context("failed to start cargo-fuzz")?;
        ensure!(output.status.success(), "failed to list the fuzz targets");

        let names = String::from_utf8(output.stdout)?;
        Ok(names.lines().map(str::to_owned).collect())
    }

    /// Fuzzes one target. Returns `false` if it crashed.
    fn fuzz(&self, target: &str, seconds: u64) -> Result<bool> {
        let dir = |kind: &str| self.repo.target("fuzz").join(kind).join(target);

        // The corpus grows from run to run. The target writes its current seeds at startup.
        let corpus = dir("corpus");
        fs::create_dir_all(&corpus)
            .with_context(|| format!("failed to create {}", corpus.display()))?;
        let seeds = dir("seeds");
        create_empty_dir(&seeds)?;

        let mut command = self.command("run", target);
        command.env("KVORUM_TEST_FUZZ_SEEDS", &seeds);
        command.args([&corpus, &seeds]);
        command.arg("--").args(LIBFUZZER_FLAGS);
        command.arg(format!("-max_total_time={seconds}"));

        let status = command.status().context("failed to start cargo-fuzz")?;
        Ok(status.success())
    }
}
