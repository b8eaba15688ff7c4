//! `cargo xtask machines`: tests the packages on hosts that systemd boots in containers, then runs the
//! manual's commands and the portability tests with the installed binary.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::install::{self, Tool};
use crate::tools::{PACKAGE_TOOLS, SLOW_TEST_TOOLS, TEST_TOOLS};
use crate::workspace::Workspace;
use crate::{dist, test};

/// Functions that all scenarios use.
const HOSTS: &str = include_str!("machines/hosts.sh");
/// What the scenarios for a declared cluster have in common.
const DECLARED_CLUSTER: &str = include_str!("machines/declared_cluster.sh");
/// Debian packages on each host.
const PACKAGES: &str = "cloud-init,curl,dbus,dnsmasq-base,iproute2,rpm,sudo,systemd,systemd-sysv";

const TOOLS: &[Tool] = &[
    Tool::debian("ip", "iproute2"),
    install::MMDEBSTRAP,
    Tool::conda_forge("minio", "minio-server"),
    Tool::debian("nsenter", "util-linux"),
    Tool::debian("openssl", "openssl"),
    Tool::debian("python3", "python3"),
    Tool::debian("systemd-nspawn", "systemd-container"),
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run only this scenario
    #[arg(long, value_name = "SCENARIO")]
    only: Option<Scenario>,
    /// Debian package of the previous release, for the scenarios `upgrade` and `config-file`, with its RPM package beside it
    #[arg(long, value_name = "FILE", required_if_eq_any([("only", "upgrade"), ("only", "config-file")]))]
    previous: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scenario {
    /// The README's site from installation to purge, with the commands of the manual
    Site,
    /// A site's upgrade from the previous release and its rollback, under load
    Upgrade,
    /// The site's configuration file during an installation, an upgrade and a rollback
    ConfigFile,
    /// `init` and `join`, power loss, upgrade, purge, restore and recovery
    Interactive,
    /// Formation from identical user data, and the replacement of each host
    CloudInit,
    /// Installation and removal of the RPM package and the tarball
    OtherPackages,
}

impl Scenario {
    fn run(
        self,
        repo: &Workspace,
        options: &Options,
        package: &Path,
        machines: &Path,
    ) -> Result<()> {
        let steps: &[&str] = match self {
            Self::Site => &[HOSTS, DECLARED_CLUSTER, include_str!("machines/site.sh")],
            Self::Upgrade => &[
                HOSTS,
                DECLARED_CLUSTER,
                include_str!("machines/credentials.sh"),
                include_str!("machines/upgrade.sh"),
            ],
            Self::ConfigFile => &[HOSTS, include_str!("machines/config_file.sh")],
            Self::Interactive => &[HOSTS, include_str!("machines/interactive.sh")],
            Self::CloudInit => &[HOSTS, include_str!("machines/cloud_init.sh")],
            Self::OtherPackages => &[HOSTS, include_str!("machines/other_packages.sh")],
        };

        let mut script = repo.command("unshare");
        if matches!(self, Self::Upgrade | Self::ConfigFile) {
            let Some(previous) = &options.previous else {
                eprintln!("machines: skipped the scenario {self:?}, which requires --previous");
                return Ok(());
            };

            let path = fs::canonicalize(previous)
                .with_context(|| format!("failed to find {}", previous.display()))?;
            install::required(repo, &[install::GO])?;
            script.env("PREVIOUS_PACKAGE", path);
            script.env("ETCDCTL", install::etcd(repo)?.with_file_name("etcdctl"));
        }

        script.args(["--net", "sh", "-c", &steps.concat(), "machines"]);
        let status = script
            .arg(package)
            .arg(machines)
            .status()
            .context("failed to start unshare")?;
        ensure!(status.success(), "the scenario {self:?} failed ({status})");
        Ok(())
    }
}

/// Runs the scenarios with the packages that `cargo xtask dist` built.
pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    let dir = repo.target("packages").join(std::env::consts::ARCH);
    let package = dist::debian_package_in(&dir)?;

    install::required(repo, TOOLS)?;

    let machines = repo.target("machines");
    install::debian_root(repo, &machines.join("debian"), "bookworm", PACKAGES)?;
    if let Some(scenario) = options.only {
        return scenario.run(repo, options, &package, &machines);
    }
    for scenario in Scenario::value_variants() {
        scenario.run(repo, options, &package, &machines)?;
    }

    install::required(repo, TEST_TOOLS)?;
    install::optional(repo, &[SLOW_TEST_TOOLS, PACKAGE_TOOLS].concat());
    install::etcd(repo)?;
    let server = machines.join("a/usr/bin/kvorum");
    test::run_with_server(repo, &["manual::", "packaged::"], server.as_os_str())
}
