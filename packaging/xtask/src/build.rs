//! The development build of the console and the server.

use std::path::PathBuf;

use anyhow::Result;

use crate::console::{self, ConsoleProfile};
use crate::install::{self, Tool};
use crate::workspace::{Workspace, both, execute};

/// Some dependencies of the server contain C.
pub(crate) const C_COMPILER: Tool = Tool::debian("cc", "gcc");

/// Builds console and server for development, and returns the path of the binary.
pub(crate) fn server(repo: &Workspace) -> Result<PathBuf> {
    install::required(repo, &[C_COMPILER])?;

    // Each build has long stretches that use one core. This server reads the console's files when it runs.
    let (server, console) = both(
        || execute(&mut repo.cargo(&["build", "--bin", "kvorum"])),
        || console::build(repo, ConsoleProfile::Dev),
    );

    server.and(console)?;
    Ok(repo.artifact("debug/kvorum"))
}
