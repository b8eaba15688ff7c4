//! `cargo xtask tools`: installs the programs without which some tests are skipped.

use anyhow::Result;
use clap::Args;

use crate::dist::MUSL_GCC;
use crate::install::{self, Tool};
use crate::release::SSH_KEYGEN;
use crate::workspace::Workspace;

pub(crate) const CARGO_DENY: Tool = Tool::conda_forge("cargo-deny", "cargo-deny");
pub(crate) const SYSTEMD_ANALYZE: Tool = Tool::debian("systemd-analyze", "systemd");

/// The tools of both tiers.
pub(crate) const TEST_TOOLS: &[Tool] = &[
    install::GO,
    install::NODE,
    install::NPM,
    Tool::debian("age", "age"),
    Tool::debian("chromium", "chromium"),
    Tool::debian("curl", "curl"),
    Tool::debian("faketime", "faketime"),
    Tool::debian("ip", "iproute2"),
    Tool::debian("openssl", "openssl"),
    Tool::debian("pebble", "pebble"),
    Tool::debian("/usr/bin/python3", "python3-yaml").probed_with(&["-c", "import yaml"]),
    // The Prometheus of conda-forge lacks it.
    Tool::debian_archive("promtool", "prometheus"),
    Tool::debian("strace", "strace"),
    Tool::debian("stunnel", "stunnel4").probed_with(&["-version"]),
];

/// What the tests of the slow tier need in addition.
pub(crate) const SLOW_TEST_TOOLS: &[Tool] = &[
    SSH_KEYGEN,
    Tool::debian("etcdctl", "etcd-client"),
    Tool::debian("javac", "default-jdk-headless"),
    Tool::conda_forge("kube-apiserver", "kubernetes-server"),
    Tool::conda_forge("minio", "minio-server"),
    Tool::debian("mkfs.btrfs", "btrfs-progs"),
    Tool::debian("mvn", "maven"),
    Tool::debian("nginx", "nginx-light").probed_with(&["-v"]),
    Tool::conda_forge("prometheus", "prometheus"),
    Tool::debian("protoc", "protobuf-compiler"),
    Tool::debian("protoc", "libprotobuf-dev")
        .probed_with(&["-o/dev/null", "google/protobuf/descriptor.proto"]),
    Tool::debian("python3", "python3-venv").probed_with(&["-c", "import ensurepip"]),
];

/// What the step `package` of the slow tier needs in addition.
pub(crate) const PACKAGE_TOOLS: &[Tool] = &[install::MMDEBSTRAP, MUSL_GCC, SYSTEMD_ANALYZE];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Also install the tools of the slow tier
    #[arg(long)]
    slow: bool,
}

/// Installs system packages with apt-get, and the others in `target/tools` with micromamba. Then builds etcd there.
/// Names what remains missing.
pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    let mut tools = TEST_TOOLS.to_vec();
    if options.slow {
        tools.extend([SLOW_TEST_TOOLS, PACKAGE_TOOLS, &[CARGO_DENY]].concat());
    }

    install::required(repo, &tools)?;
    install::etcd(repo)?;
    eprintln!("all tools are installed");
    Ok(())
}
