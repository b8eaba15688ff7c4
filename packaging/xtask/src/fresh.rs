//! `cargo xtask fresh`: runs the README's two commands as a new user would, in a minimal Debian.
//!
//! The user has rustup, a C compiler and git, and no privileges. Their session has the usual obstacles: a limit of 1,024
//! open files, a proxy, a umask of 002, and a time zone other than UTC. `fresh/newcomer.sh` has the details.

use anyhow::{Context, Result, ensure};

use crate::install::{self, Tool};
use crate::workspace::{Workspace, remove_dir};

/// All that the README asks for. The certificates are for the downloads of rustup and cargo.
const PACKAGES: &str = "ca-certificates,gcc,git,libc6-dev";

const TOOLS: &[Tool] = &[
    install::MMDEBSTRAP,
    Tool::debian("curl", "curl"),
    Tool::debian("git", "git"),
    Tool::debian("setpriv", "util-linux"),
];

/// Tries the current commit in `target/fresh`, which stays for inspection if that fails.
pub(crate) fn run(repo: &Workspace) -> Result<()> {
    let is_root = rustix::process::geteuid().is_root();
    ensure!(is_root, "creating a Debian root file system needs root");
    install::required(repo, TOOLS)?;

    let root = repo.target("fresh");
    remove_dir(&root)?;
    install::debian_root(repo, &root, "bookworm", PACKAGES)?;

    // When the script ends, its namespaces end all of its processes and mounts.
    let mut script = repo.command("unshare");
    script.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    script.args(["bash", "packaging/xtask/src/fresh/newcomer.sh"]);
    let status = script
        .arg(&root)
        .status()
        .context("failed to start unshare")?;
    ensure!(status.success(), "a command failed in {}", root.display());

    remove_dir(&root)
}
