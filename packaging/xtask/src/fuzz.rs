//! `cargo xtask fuzz`: builds the targets of `tests/fuzz` with coverage and runs each in libFuzzer for a while.

mod engine;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, value_parser};

use crate::install::{self, Tool};
use crate::workspace::{Workspace, execute};
use engine::{Ended, Run};

/// Compiler flags for libFuzzer's coverage feedback. The same as in cargo-fuzz, but for the stable toolchain.
const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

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

/// Runs the given targets, or all. Fails if one of them crashes.
pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    ensure!(
        options.replay.is_none() || options.targets.len() == 1,
        "--replay needs exactly one target"
    );

    let program = build(repo)?;
    let known = targets(&program)?;
    let unknown = |name: &&String| known.iter().all(|target| target.name != **name);
    if let Some(unknown) = options.targets.iter().find(unknown) {
        let names: Vec<&str> = known.iter().map(|target| target.name.as_str()).collect();
        bail!(
            "there is no target {unknown:?}: there are {}",
            names.join(", ")
        );
    }
    if let (Some(file), [target]) = (&options.replay, options.targets.as_slice()) {
        return replay(&program, target, file);
    }

    let chosen: Vec<&Target> = known
        .iter()
        .filter(|target| options.targets.is_empty() || options.targets.contains(&target.name))
        .collect();
    let mut crashed = 0;

    for target in &chosen {
        let run = Run {
            program: &program,
            target: &target.name,
            input_bytes_max: target.input_bytes_max,
            folder: folder(repo),
            time: Duration::from_secs(options.seconds),
        };
        let ended = run.to_the_end()?;
        report(&target.name, &ended);
        crashed += usize::from(ended.crashed());
    }

    eprintln!("fuzz: {} targets, {crashed} crashed", chosen.len());
    ensure!(crashed == 0, "a fuzz target crashed");
    Ok(())
}

fn folder(repo: &Workspace) -> PathBuf {
    repo.target("fuzz")
}

/// Builds the program with all targets. It has its own target directory, as its flags would make cargo recompile
/// everything.
fn build(repo: &Workspace) -> Result<PathBuf> {
    install::required(repo, &[Tool::debian("g++", "g++")])?;

    eprintln!("fuzz: building with coverage; the first time takes some minutes");
    let mut cargo = repo.cargo(&["build", "--profile", "checked", "-p", "kvorum-fuzz"]);
    cargo
        .args(["--features", "libfuzzer", "--bin", "kvorum-fuzz"])
        .args([
            "--message-format",
            "json-render-diagnostics",
            "--target-dir",
        ])
        .arg(folder(repo))
        // With an explicit target, the flags do not apply to build scripts, which have no libFuzzer.
        .args(["--target", "host-tuple"])
        .env("RUSTFLAGS", COVERAGE)
        .stderr(std::process::Stdio::inherit());

    let output = cargo.output().context("start cargo")?;
    if !output.status.success() {
        bail!("the fuzz targets do not build ({})", output.status);
    }

    let printed = String::from_utf8_lossy(&output.stdout);
    executable(&printed).context("cargo built the fuzz targets, but does not say where")
}

/// Finds the path of the program in cargo's JSON output.
fn executable(printed: &str) -> Option<PathBuf> {
    let mut paths = printed.lines().filter_map(|line| {
        let (_, rest) = line.split_once("\"executable\":\"")?;
        let (path, _) = rest.split_once('"')?;
        Some(PathBuf::from(path))
    });
    paths.next_back()
}

/// Fuzz target, as listed by the program.
#[derive(Debug)]
struct Target {
    name: String,
    input_bytes_max: u64,
}

/// Lists all targets of the program.
fn targets(program: &Path) -> Result<Vec<Target>> {
    let output = Command::new(program)
        .env("KVORUM_TEST_FUZZ_TARGET", "list")
        .output()
        .with_context(|| format!("start {}", program.display()))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let lines = printed
        .lines()
        .filter_map(|line| line.strip_prefix("target "));
    let targets: Option<Vec<Target>> = lines
        .map(|line| {
            let (name, bytes) = line.split_once(' ')?;
            Some(Target {
                name: name.to_owned(),
                input_bytes_max: bytes.parse().ok()?,
            })
        })
        .collect();
    targets
        .filter(|targets| !targets.is_empty())
        .with_context(|| format!("{} lists no targets", program.display()))
}

fn replay(program: &Path, target: &str, file: &Path) -> Result<()> {
    let mut replay = Command::new(program);
    replay
        .env("KVORUM_TEST_FUZZ_TARGET", target)
        .env("RUST_BACKTRACE", "1");
    execute(replay.arg(file))
}

/// Prints one line per target on standard output; after a crash also its cause and the command that reproduces it.
#[expect(
    clippy::print_stdout,
    reason = "the figures are what this program is run for"
)]
fn report(target: &str, ended: &Ended) {
    let Ended {
        executions,
        coverage,
        corpus,
        peak_mib,
        first_mib,
        last_mib,
        seconds,
        ..
    } = ended;

    let verdict = if ended.crashed() { "CRASHED" } else { "ok" };
    println!(
        "{target}: {verdict}, {executions} executions in {seconds} s, coverage {coverage}, corpus {corpus}, \
         RSS {first_mib} MiB at the start, {last_mib} MiB at the end, {peak_mib} MiB at most"
    );

    if ended.crashed() {
        for file in &ended.inputs {
            println!(
                "  input: {}\n  again: cargo xtask fuzz {target} --replay {}",
                file.display(),
                file.display()
            );
        }

        println!("  all of it: {}", ended.log.display());
        let log = fs::read_to_string(&ended.log).unwrap_or_default();
        for line in log.lines().filter(|line| engine::tells_why(line)) {
            println!("  {line}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_is_found_in_what_cargo_prints() {
        let printed = "{\"reason\":\"compiler-artifact\",\"executable\":null}\n\
                       {\"reason\":\"compiler-artifact\",\"executable\":\"/x/kvorum-fuzz\",\"fresh\":true}\n\
                       {\"reason\":\"build-finished\",\"success\":true}";
        assert_eq!(executable(printed), Some("/x/kvorum-fuzz".into()));
    }
}
