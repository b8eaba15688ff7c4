//! The installer for everything that a task needs besides Rust and a C compiler.
//!
//! It reports what it installs. Where it cannot install (no root, no apt), it names what is missing.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::workspace::{Workspace, execute};

/// An external tool and its package.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tool {
    /// Executable to find on the search path.
    pub(crate) program: &'static str,
    /// If not empty, the executable must also succeed with these arguments.
    probe: &'static [&'static str],
    package: &'static str,
    source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// Installed system-wide with apt-get, which needs root. Only for packages that start no service.
    Debian,
    /// Installed below `target/` with micromamba. For tools that Debian lacks, or has in an old version.
    CondaForge,
}

impl Tool {
    pub(crate) const fn debian(program: &'static str, package: &'static str) -> Self {
        Self {
            program,
            probe: &[],
            package,
            source: Source::Debian,
        }
    }

    pub(crate) const fn conda_forge(program: &'static str, package: &'static str) -> Self {
        Self {
            source: Source::CondaForge,
            ..Self::debian(program, package)
        }
    }

    /// For a tool that needs a certain version or module.
    pub(crate) const fn probed_with(self, probe: &'static [&'static str]) -> Self {
        Self { probe, ..self }
    }

    pub(crate) fn is_installed(&self, repo: &Workspace) -> bool {
        let mut probe = repo.command(self.program);
        is_on_path(repo, self.program)
            && (self.probe.is_empty() || succeeds(probe.args(self.probe)))
    }

    fn advice(&self) -> String {
        match self.source {
            Source::Debian => format!("on Debian, as root: apt-get install {}", self.package),
            Source::CondaForge => format!("cargo install --locked {}", self.package),
        }
    }
}

/// Installs the missing tools where possible, and warns about the others.
pub(crate) fn optional(repo: &Workspace, tools: &[Tool]) {
    for tool in install(repo, tools) {
        eprintln!("warning: {} is missing ({})", tool.program, tool.advice());
    }
}

/// Installs the missing tools. Fails with the names of those that it could not install.
pub(crate) fn required(repo: &Workspace, tools: &[Tool]) -> Result<()> {
    let missing: Vec<_> = install(repo, tools)
        .iter()
        .map(|tool| format!("{} is missing ({})", tool.program, tool.advice()))
        .collect();
    ensure!(missing.is_empty(), missing.join("\n"));
    Ok(())
}

/// Installs Rust's standard library for a target.
pub(crate) fn rust_target(repo: &Workspace, target: &str) -> Result<()> {
    let mut rustc = repo.command(std::env::var_os("RUSTC").unwrap_or("rustc".into()));
    rustc.args(["--print=target-libdir", "--target", target]);
    let libdir = rustc.output().context("failed to start rustc")?.stdout;
    if Path::new(String::from_utf8_lossy(&libdir).trim()).is_dir() {
        return Ok(());
    }

    eprintln!("installing the Rust target {target} with rustup");
    execute(repo.command("rustup").args(["target", "add", target]))
        .with_context(|| format!("the Rust standard library for {target} is missing"))
}

/// Returns the path of a cargo subcommand at a pinned version. Builds it in `target/tools` if it is missing.
pub(crate) fn cargo_tool(repo: &Workspace, (name, version): (&str, &str)) -> Result<PathBuf> {
    let root = repo.target(&format!("tools/{name}-{version}"));
    let program = root.join("bin").join(name);
    if !program.exists() {
        eprintln!("installing {name} {version} in target/tools; this takes a few minutes");
        let mut install = repo.cargo(&["install", "--locked", "--version", version, name]);

        // Without a target directory, cargo removes its build artifacts afterwards.
        install
            .arg("--root")
            .arg(root)
            .env_remove("CARGO_TARGET_DIR");
        execute(&mut install)?;
    }

    Ok(program)
}

/// Builds etcd, etcdctl and etcdutl at the version in `tests/etcd/go.mod`, and returns the path of etcd.
///
/// They go to `target/tools/etcd`, where the tests look for them. Go's cache makes every later call quick.
pub(crate) fn etcd(repo: &Workspace) -> Result<PathBuf> {
    // From 1.21 on, Go has this flag, and downloads the toolchain that a module asks for.
    let sources = [
        Tool::conda_forge("go", "go-nocgo"),
        Tool::debian("go", "golang-go"),
    ];
    let mut candidates = sources
        .iter()
        .map(|go| go.probed_with(&["-C", ".", "version"]));
    ensure!(
        candidates.any(|go| install(repo, &[go]).is_empty()),
        "Go 1.21 or newer is missing, which builds etcd for comparisons (https://go.dev/doc/install)"
    );

    let dir = repo.target("tools/etcd");
    if !dir.join("etcd").exists() {
        eprintln!("building etcd in target/tools with Go, to compare with");
    }

    for (name, module) in [
        ("etcdctl", "etcdctl"),
        ("etcdutl", "etcdutl"),
        ("etcd", "server"),
    ] {
        let mut go = repo.command("go");
        go.env("CGO_ENABLED", "0");
        go.args(["-C", "tests/etcd", "build", "-buildvcs=false", "-o"])
            .arg(dir.join(name))
            .arg(format!("go.etcd.io/etcd/{module}/v3"));
        execute(&mut go).context("failed to build etcd")?;
    }

    Ok(dir.join("etcd"))
}

/// Returns the tools that are still missing afterwards.
fn install(repo: &Workspace, tools: &[Tool]) -> Vec<Tool> {
    let mut missing = tools.to_vec();
    missing.retain(|tool| !tool.is_installed(repo));

    for source in [Source::Debian, Source::CondaForge] {
        let from_source = missing.iter().filter(|tool| tool.source == source);
        let packages: Vec<_> = from_source.map(|tool| tool.package).collect();
        let result = match source {
            _ if packages.is_empty() => Ok(()),
            Source::Debian => install_from_debian(repo, &packages),
            Source::CondaForge => install_from_conda_forge(repo, &packages),
        };
        if let Err(error) = result {
            eprintln!("warning: {error:#}");
        }
    }

    missing.retain(|tool| !tool.is_installed(repo));
    missing
}

fn install_from_debian(repo: &Workspace, packages: &[&str]) -> Result<()> {
    if !is_on_path(repo, "apt-get") || !rustix::process::geteuid().is_root() {
        return Ok(());
    }

    eprintln!("installing with apt-get: {}", packages.join(" "));

    let apt_get = |arguments: &[&str], packages: &[&str]| {
        let mut apt_get = repo.command("apt-get");
        apt_get.args(arguments).args(packages).stdout(Stdio::null());
        execute(apt_get.env("DEBIAN_FRONTEND", "noninteractive"))
    };
    let install = |packages| apt_get(&["install", "-qq", "--no-install-recommends"], packages);

    if let Err(error) = apt_get(&["update", "-qq"], &[]) {
        eprintln!("warning: {error:#}; using the existing package lists");
    }

    if install(packages).is_ok() {
        return Ok(());
    }

    // One unavailable package must not keep the others from being installed.
    packages.chunks(1).map(install).fold(Ok(()), Result::and)
}

fn install_from_conda_forge(repo: &Workspace, packages: &[&str]) -> Result<()> {
    if !is_on_path(repo, "micromamba") {
        return Ok(());
    }

    eprintln!(
        "installing in target/tools with micromamba: {}",
        packages.join(" ")
    );

    let prefix = repo.target("tools/conda");
    let verb = if prefix.join("conda-meta").exists() {
        "install"
    } else {
        "create"
    };

    let mut micromamba = repo.command("micromamba");
    micromamba
        .args([
            verb,
            "--yes",
            "--quiet",
            "--channel=conda-forge",
            "--prefix",
        ])
        .arg(prefix)
        .args(packages);
    execute(&mut micromamba)
}

fn is_on_path(repo: &Workspace, program: &str) -> bool {
    std::env::split_paths(&repo.search_path()).any(|dir| dir.join(program).is_file())
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}
