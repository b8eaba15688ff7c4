//! The builds for this host: the development build, and the optimized one of `run --release`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::console::{self, ConsoleProfile};
use crate::install::{self, Tool};
use crate::workspace::{Workspace, both, execute};

/// Some dependencies of the server contain C.
pub(crate) const C_COMPILER: Tool = Tool::debian("cc", "gcc");

/// With their dependencies, these are the crates of the server that do not embed the console.
const BELOW_CONSOLE: [&str; 3] = ["kvorum-backup", "kvorum-ctl", "kvorum-v3rpc"];

/// Builds console and server for development, and returns the path of the binary.
pub(crate) fn server(repo: &Workspace) -> Result<PathBuf> {
    // Each build has long stretches that use one core.
    let (server, console) = both(
        || server_only(repo),
        || console::build(repo, ConsoleProfile::Dev),
    );

    console.and(server)
}

/// Builds the server for development, and returns its path. It reads the console's files when it runs.
pub(crate) fn server_only(repo: &Workspace) -> Result<PathBuf> {
    install::check(repo, &[C_COMPILER])?;
    execute(&mut repo.cargo(&["build", "--bin=kvorum"]))?;
    Ok(repo.artifact("debug/kvorum"))
}

/// Builds an optimized server that embeds the console, and returns its path.
pub(crate) fn optimized_server(repo: &Workspace) -> Result<PathBuf> {
    install::check(repo, &[C_COMPILER])?;
    with_embedded_console(repo, ConsoleProfile::Dist, |cargo| {
        cargo.arg("--release");
    })?;
    Ok(repo.artifact("release/kvorum"))
}

/// Builds the console, and then a server that embeds it. `configure` chooses the server's profile and target.
pub(crate) fn with_embedded_console(
    repo: &Workspace,
    console: ConsoleProfile,
    configure: impl Fn(&mut Command),
) -> Result<()> {
    let cargo = || {
        // Selecting this package leaves out the features that only tests need.
        let mut cargo = repo.cargo(&["build", "--locked", "--package=kvorum"]);
        configure(&mut cargo);
        cargo
    };

    // Each build has long stretches that use one core, so the crates that do not embed the console are built beside it.
    let libraries = BELOW_CONSOLE.map(|name| format!("--package={name}"));
    let (libraries, bundle) = both(
        || execute(cargo().arg("--lib").args(libraries)),
        || console::build(repo, console),
    );
    libraries?;

    execute(cargo().env(console_build::BUNDLE_VARIABLE, bundle?))
}
