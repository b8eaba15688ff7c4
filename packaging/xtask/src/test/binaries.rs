//! Builds the test binaries of the workspace, and lists their tests.

use std::env;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::workspace::{Workspace, stdout};

/// Prefix under which a test finds the user's proxy variables; see `kvorum_tests::process::allow_downloads`.
const SAVED_PREFIX: &str = "KVORUM_TEST_SAVED_";

/// A binary with the standard test harness.
#[derive(Debug)]
pub(super) struct Binary {
    /// Name of the cargo target, such as `it` or `kvorum_core`.
    pub(super) name: String,
    path: PathBuf,
    package_dir: PathBuf,
}

/// One test function.
#[derive(Clone, Debug)]
pub(super) struct Test {
    pub(super) binary: Arc<Binary>,
    /// Path of the function in its binary, such as `browser::tour`.
    pub(super) name: String,
    pub(super) group: Group,
}

/// When a test runs, according to its attribute `#[ignore]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Group {
    /// No such attribute: the fast tier.
    Fast,
    /// `#[ignore = "slow tier: long"]`: the step `long`, which CI always runs.
    Long,
    /// `#[ignore = "slow tier"]`: one of the other steps.
    Slow,
}

/// Builds the tests, and with them the server. Returns the test binaries.
pub(super) fn build(repo: &Workspace) -> Result<Vec<Binary>> {
    let format = "--message-format=json-render-diagnostics";
    let mut cargo = repo
        .cargo(&["test", "--no-run", format])
        .stdout(Stdio::piped())
        .spawn()
        .context("failed to start cargo")?;
    let messages = BufReader::new(cargo.stdout.take().expect("it is piped"));

    let mut binaries = Vec::new();
    for line in messages.lines() {
        let line = line.context("failed to read cargo's output")?;
        if !line.starts_with('{') {
            continue;
        }

        let message: Value = serde_json::from_str(&line).context("cargo printed invalid JSON")?;
        if message["profile"]["test"] != true {
            continue;
        }

        let text = |pointer: &str| {
            let text = message.pointer(pointer).and_then(Value::as_str);
            text.with_context(|| format!("cargo reported a test without {pointer}"))
        };
        binaries.push(Binary {
            name: text("/target/name")?.to_owned(),
            path: text("/executable")?.into(),
            package_dir: PathBuf::from(text("/manifest_path")?).with_file_name(""),
        });

        // Cargo names a package only once, and has its progress bar only in a terminal.
        if message["fresh"] == false && !io::stderr().is_terminal() {
            let name = text("/target/name")?;
            eprintln!("    Compiled test binary {}: {name}", binaries.len());
        }
    }
    ensure!(cargo.wait()?.success(), "failed to build the tests");

    // Cargo reports them in the order in which they finish.
    binaries.sort_by(|left, right| left.path.cmp(&right.path));
    Ok(binaries)
}

/// Builds the tests, and returns all of them.
pub(super) fn list(repo: &Workspace) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for binary in build(repo)? {
        let binary = Arc::new(binary);
        let marks = binary.ignore_marks(repo)?;

        for name in binary.test_names(repo, &[])? {
            let start = format!("test {name} ... ignored");
            let group = match marks.lines().find_map(|line| line.strip_prefix(&start)) {
                None => Group::Fast,
                Some(", slow tier: long") => Group::Long,
                Some(", slow tier") => Group::Slow,
                Some(_) => bail!(
                    r#"{name}: the reason of #[ignore] must be "slow tier" or "slow tier: long""#
                ),
            };

            let binary = Arc::clone(&binary);
            tests.push(Test {
                binary,
                name,
                group,
            });
        }
    }
    Ok(tests)
}

impl Binary {
    fn test_names(&self, repo: &Workspace, filter: &[&str]) -> Result<Vec<String>> {
        let mut list = repo.command(&self.path);
        let lines = stdout(list.args(["--list", "--format=terse"]).args(filter))?;
        let names = lines.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(str::to_owned).collect())
    }

    /// Returns a text with a line `test NAME ... ignored, REASON` for each test that has `#[ignore]`.
    fn ignore_marks(&self, repo: &Workspace) -> Result<String> {
        let ignored = self.test_names(repo, &["--ignored"])?;
        if ignored.is_empty() {
            return Ok(String::new());
        }

        // The harness prints a reason only when it declines to run the test.
        let mut run = repo.command(&self.path);
        stdout(run.args(["--exact", "--color=never"]).args(ignored))
    }
}

impl Test {
    /// Returns the name with that of the binary, which makes it unique.
    pub(super) fn label(&self) -> String {
        format!("{} {}", self.binary.name, self.name)
    }

    /// Creates the command that runs only this test, in the directory in which cargo would run it.
    pub(super) fn command(&self, repo: &Workspace) -> Command {
        let mut command = repo.command(&self.binary.path);
        command.args(["--exact", &self.name, "--include-ignored", "--nocapture"]);
        command.current_dir(&self.binary.package_dir);
        command.env("CARGO_BIN_EXE_kvorum", repo.artifact("debug/kvorum"));

        for (name, value) in env::vars_os() {
            let name = name.to_string_lossy();
            if name.to_ascii_lowercase().ends_with("_proxy") {
                // The tests' own servers are out of a proxy's reach.
                command.env_remove(&*name);
                command.env(format!("{SAVED_PREFIX}{name}"), value);
            } else if is_setting(&name) {
                command.env_remove(&*name);
            }
        }

        // The user's own file may lead to a real cluster.
        command.env("KVORUM_CLIENT_CONFIG", "/dev/null");
        // For the members inside a test's process; see `kvorum_tests::process::avoid_metadata_service`.
        command.env("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1");
        command
    }
}

/// Returns `true` for a variable that configures kvorum, etcd or S3, as the README's `KVORUM_DATA_DIR` does.
fn is_setting(name: &str) -> bool {
    let is_for_tests = name.starts_with("KVORUM_TEST_") || name == "KVORUM_LOG";
    let is_for_others = name.starts_with("ETCD") || name.starts_with("AWS_");
    is_for_others || (name.starts_with("KVORUM_") && !is_for_tests)
}
