//! Paths of the repository, and the commands that run in it.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::ScopedJoinHandle;
use std::{env, fs, panic, thread};

use anyhow::{Context, Result, ensure};
use console_build::command_line;

/// Cargo runs the program in this variable instead of rustc, for the crates of the workspace only.
pub(crate) const COMPILER_WRAPPER: &str = "RUSTC_WORKSPACE_WRAPPER";

/// Variables that keep Go and npm from filling the user's home directory, with their directories below `target/`.
const DOWNLOAD_CACHES: [(&str, &str); 4] = [
    ("GOPATH", "tools/go"),
    ("GOMODCACHE", "tools/go/pkg/mod"),
    ("GOCACHE", "tools/go/cache"),
    ("npm_config_cache", "tools/npm"),
];

/// The repository that this binary was built from.
#[derive(Clone, Debug)]
pub(crate) struct Workspace {
    root: PathBuf,
    /// Cargo's target directory, which the user may have moved out of the repository.
    artifacts: PathBuf,
}

impl Workspace {
    pub(crate) fn find() -> Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .ancestors()
            .nth(2)
            .context("failed to find the repository")?;

        let own = env::current_exe().context("failed to find the path of xtask")?;
        let artifacts = own
            .ancestors()
            .nth(2)
            .context("xtask is not in a target directory")?;

        Ok(Self {
            root: root.to_owned(),
            artifacts: artifacts.to_owned(),
        })
    }

    /// Returns the root directory.
    pub(crate) fn path(&self) -> &Path {
        &self.root
    }

    /// Returns a path below `target/` for our own output. Build scripts and tests expect it there.
    pub(crate) fn target(&self, name: &str) -> PathBuf {
        self.root.join("target").join(name)
    }

    /// Returns the path of a file that cargo builds, such as `debug/kvorum`.
    pub(crate) fn artifact(&self, name: &str) -> PathBuf {
        self.artifacts.join(name)
    }

    /// Returns the directories to search for tools: those that were installed below `target/`, then `PATH`.
    pub(crate) fn search_path(&self) -> OsString {
        let mut path = self.target("tools/conda/bin").into_os_string();
        path.push(":");
        path.push(self.target("tools/debian/usr/bin"));
        path.push(":");
        path.push(env::var_os("PATH").unwrap_or_default());
        path
    }

    /// Creates a command that runs in the root directory.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.root);
        command.env("PATH", self.search_path());

        for (name, dir) in DOWNLOAD_CACHES {
            if env::var_os(name).is_none() {
                command.env(name, self.target(dir));
            }
        }
        // Go would make its downloads read-only, and `cargo clean` would fail.
        let go_flags = env::var("GOFLAGS").unwrap_or_default();
        command.env("GOFLAGS", format!("-modcacherw {go_flags}"));

        // Cargo has set these for xtask. Some build scripts watch them, so half of the server would be recompiled
        // whenever cargo is called by xtask and by hand in turn.
        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_")
                || text.starts_with("CARGO_MANIFEST_")
                || text == "OUT_DIR"
            {
                command.env_remove(name);
            }
        }

        command
    }

    /// Creates a cargo command for this workspace.
    pub(crate) fn cargo(&self, arguments: &[&str]) -> Command {
        let mut cargo = self.command(env::var_os("CARGO").unwrap_or("cargo".into()));
        cargo.args(arguments);
        cargo
    }
}

/// Runs a command to completion. Fails unless it exits with status 0.
pub(crate) fn execute(command: &mut Command) -> Result<()> {
    Ok(console_build::execute(command)?)
}

/// Like [`execute`], but returns the standard output.
pub(crate) fn stdout(command: &mut Command) -> Result<String> {
    let line = command_line(command);
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("failed to start `{line}`"))?;
    ensure!(
        output.status.success(),
        "`{line}` failed ({})",
        output.status
    );
    Ok(String::from_utf8(output.stdout)?)
}

/// Replaces this process with a command. Returns only if that fails.
pub(crate) fn exec(command: &mut Command) -> Result<()> {
    Err(command.exec()).with_context(|| format!("failed to start `{}`", command_line(command)))
}

/// Runs two tasks side by side, and returns both results.
pub(crate) fn both<A, B: Send>(
    first: impl FnOnce() -> A,
    second: impl FnOnce() -> B + Send,
) -> (A, B) {
    thread::scope(|scope| {
        let second = scope.spawn(second);
        (first(), join(second))
    })
}

/// Waits for a thread, and passes on its panic.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|payload| panic::resume_unwind(payload))
}

/// Creates a directory, after deleting the one that is there.
pub(crate) fn create_empty_dir(dir: &Path) -> Result<()> {
    remove_dir(dir)?;
    fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))
}

/// Deletes a directory with its contents, if it exists.
pub(crate) fn remove_dir(dir: &Path) -> Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    fs::remove_dir_all(dir).with_context(|| format!("failed to delete {}", dir.display()))
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("failed to read {}", path.display()))
}

pub(crate) fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<()> {
    fs::write(path, contents).with_context(|| format!("failed to write {}", path.display()))
}
