//! `cargo xtask lint`: checks the formatting, and fails for any warning of rustc or clippy. `scripts` checks the other
//! languages.
//!
//! It builds our crates with clippy in place of rustc, because `cargo clippy` would analyze all dependencies a second
//! time. `.ci/run` builds the tests in the same way, so there cargo only repeats the warnings of those builds.

mod scripts;

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::console::{self, ConsoleProfile};
use crate::workspace::{COMPILER_WRAPPER, Workspace, both, execute};

pub(crate) fn run(repo: &Workspace) -> Result<()> {
    let formatted = execute(&mut repo.cargo(&["fmt", "--all", "--check"]));
    let compiled = clippy(repo);
    let scripts = scripts::check(repo);
    compiled.and(formatted).and(scripts)
}

fn clippy(repo: &Workspace) -> Result<()> {
    let run = |mut build: Command| {
        build.env(COMPILER_WRAPPER, "clippy-driver");
        build.arg("--message-format=json");
        build.stderr(Stdio::inherit()).output()
    };

    // `--bins` adds the binaries that have no tests.
    let server = repo.cargo(&["build", "--tests", "--bins"]);
    let console = console::compile(repo, ConsoleProfile::Dev)?;
    let (server, console) = both(|| run(server), || run(console));

    let mut warnings = BTreeSet::new();
    let mut has_built = true;
    for output in [server, console] {
        let output = output.context("failed to start cargo")?;

        warnings.extend(diagnostics(&String::from_utf8_lossy(&output.stdout)));
        has_built &= output.status.success();
    }

    warnings.iter().for_each(|warning| eprint!("{warning}"));
    ensure!(has_built, "the build failed");
    ensure!(warnings.is_empty(), "{} warnings", warnings.len());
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
