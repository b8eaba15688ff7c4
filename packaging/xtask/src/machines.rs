//! `cargo xtask machines`: tests the Debian package on three hosts that systemd boots in containers, then runs the
//! manual's commands and the portability tests with the installed binary.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::install::{self, Tool};
use crate::workspace::{Workspace, execute};

const SCRIPT: &str = include_str!("machines.sh");

const TOOLS: &[Tool] = &[
    Tool::debian("debootstrap", "debootstrap"),
    Tool::debian("ip", "iproute2"),
    Tool::debian("nsenter", "util-linux"),
    Tool::debian("systemd-nspawn", "systemd-container"),
];

/// Runs the script with the package that `cargo xtask dist` built.
pub(crate) fn run(repo: &Workspace) -> Result<()> {
    let dir = repo.target("packages").join(std::env::consts::ARCH);
    let files = fs::read_dir(&dir).into_iter().flatten().flatten();
    let mut files = files.map(|file| file.path());
    let package = files.find(|path| path.extension().is_some_and(|extension| extension == "deb"));
    let package = package
        .with_context(|| format!("no package in {}: run `cargo xtask dist`", dir.display()))?;
    install::required(repo, TOOLS)?;
    install::etcd(repo)?;

    let machines = repo.target("machines");
    let mut script = Command::new("sh");
    script
        .args(["-c", SCRIPT, "machines"])
        .arg(package)
        .arg(&machines);

    let status = script.status().context("failed to start sh")?;
    ensure!(status.success(), "the package test failed ({status})");

    let mut tests = repo.cargo(&[
        "test",
        "--test",
        "it",
        "--",
        "--include-ignored",
        "manual::",
        "packaged::",
    ]);
    execute(tests.env("KVORUM_TEST_BIN", machines.join("a/usr/bin/kvorum")))
}
