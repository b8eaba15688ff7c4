//! `cargo xtask chaos`: starts the tester in `tests/chaos`.

use std::process::Command;

use anyhow::Result;

use crate::build;
use crate::install::{self, Tool};
use crate::workspace::{Workspace, execute};

/// Builds the tester, and the server unless the arguments name one. Returns the command that runs the tester.
pub(crate) fn command(repo: &Workspace, arguments: &[impl AsRef<str>]) -> Result<Command> {
    install::required(
        repo,
        &[
            Tool::debian("faketime", "faketime"),
            Tool::debian("ip", "iproute2"),
            Tool::debian("nft", "nftables"),
            Tool::debian("strace", "strace"),
        ],
    )?;
    execute(&mut repo.cargo(&["build", "--bin=kvorum-chaos"]))?;

    let arguments: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
    let mut chaos = Command::new(repo.artifact("debug/kvorum-chaos"));
    chaos.args(&arguments);

    let mut flags = arguments.iter().filter_map(|word| word.split('=').next());
    if !flags.any(|flag| ["--binary", "--help", "-h"].contains(&flag)) {
        chaos.arg("--binary").arg(build::server(repo)?);
    }

    Ok(chaos)
}

/// Returns `true` if this user can create the namespaces that the tester needs.
pub(crate) fn can_run(repo: &Workspace) -> bool {
    let probe = [
        "--mount",
        "--net",
        "--pid",
        "--fork",
        "--mount-proc",
        "true",
    ];
    execute(repo.command("unshare").args(probe)).is_ok()
}
