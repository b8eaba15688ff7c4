//! Build of the console and of the server that embeds it.

use std::path::PathBuf;
use std::process::Command;
use std::thread;

use anyhow::Result;

use crate::console::{self, ConsoleProfile};
use crate::install::{self, Tool};
use crate::workspace::{Workspace, execute, join};

/// With their dependencies, these are the crates of the server that do not embed the console.
const BELOW_CONSOLE: [&str; 3] = ["kvorum-backup", "kvorum-shadow", "kvorum-v3rpc"];

/// Builds console and server for development, and returns the path of the binary.
pub(crate) fn server(repo: &Workspace) -> Result<PathBuf> {
    install::required(repo, &[Tool::debian("cc", "gcc")])?;

    let libraries = repo.cargo(&["build", "--package=workspace-hack"]);
    console_and_libraries(repo, ConsoleProfile::Dev, libraries)?;

    execute(&mut repo.cargo(&["build", "--bin", "kvorum"]))?;
    Ok(repo.artifact("debug/kvorum"))
}

/// Builds the console, and with `cargo` the crates that do not need it. Returns the directory of the console's bundle.
pub(crate) fn console_and_libraries(
    repo: &Workspace,
    profile: ConsoleProfile,
    mut cargo: Command,
) -> Result<PathBuf> {
    cargo
        .arg("--lib")
        .args(BELOW_CONSOLE.map(|name| format!("--package={name}")));

    // Each build has long stretches that use one core, so they run side by side.
    thread::scope(|scope| {
        let console = scope.spawn(|| console::build(repo, profile));
        execute(&mut cargo).and(join(console))
    })
}
