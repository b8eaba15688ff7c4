//! Finds and installs what a task needs besides Rust.
//!
//! The tasks in the README change nothing outside `target/` and rustup, so they only [`check`] for system packages.
//! `cargo xtask tools` and the maintainers' tasks install them with [`required`] or [`optional`].

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::workspace::{Workspace, create_empty_dir, execute};

/// From 1.21 on, Go has the flag `-C`, and downloads the toolchain that a module asks for. Debian 12 has 1.19.
pub(crate) const GO: Tool = Tool::conda_forge("go", "go-nocgo")
    .probed_with(&["-C", ".", "version"])
    .described_as("Go 1.21 or newer");

/// Playwright needs version 20. Debian 12 has 18.
pub(crate) const NODE: Tool = Tool::conda_forge("node", "nodejs")
    .probed_with(&[
        "-e",
        "process.exit(+(parseInt(process.versions.node) < 20))",
    ])
    .described_as("Node.js 20 or newer");
pub(crate) const NPM: Tool = Tool::conda_forge("npm", "nodejs");

pub(crate) const MMDEBSTRAP: Tool = Tool::debian("mmdebstrap", "mmdebstrap");

/// An external tool and its package.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tool {
    /// Executable to find on the search path.
    pub(crate) program: &'static str,
    /// If not empty, the executable must also succeed with these arguments.
    probe: &'static [&'static str],
    /// What a user who lacks the tool has to look for.
    description: &'static str,
    package: &'static str,
    source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// Installed system-wide with apt-get, as root or with sudo. Only for packages that start no service.
    Debian,
    /// Taken out of its Debian package into `target/`, because installing that package would start a service.
    DebianArchive,
    /// Installed below `target/` with micromamba. For tools that Debian lacks, or has in an old version.
    CondaForge,
}

impl Tool {
    pub(crate) const fn debian(program: &'static str, package: &'static str) -> Self {
        Self {
            program,
            probe: &[],
            description: program,
            package,
            source: Source::Debian,
        }
    }

    pub(crate) const fn debian_archive(program: &'static str, package: &'static str) -> Self {
        Self {
            source: Source::DebianArchive,
            ..Self::debian(program, package)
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

    const fn described_as(self, description: &'static str) -> Self {
        Self {
            description,
            ..self
        }
    }

    pub(crate) fn is_installed(&self, repo: &Workspace) -> bool {
        let mut probe = repo.command(self.program);
        is_on_path(repo, self.program)
            && (self.probe.is_empty() || succeeds(probe.args(self.probe)))
    }

    fn missing_message(&self) -> String {
        let (description, package) = (self.description, self.package);
        match self.source {
            Source::Debian | Source::DebianArchive => {
                format!("{description} is missing (on Debian, as root: apt-get install {package})")
            }
            Source::CondaForge => format!(
                "{description} is missing (install it, or micromamba, with which xtask installs {package} from conda-forge)"
            ),
        }
    }
}

/// Fails with the names of the missing tools, and installs nothing.
pub(crate) fn check(repo: &Workspace, tools: &[Tool]) -> Result<()> {
    let missing: Vec<_> = tools
        .iter()
        .filter(|tool| !tool.is_installed(repo))
        .map(Tool::missing_message)
        .collect();
    ensure!(missing.is_empty(), missing.join("\n"));
    Ok(())
}

/// Installs the missing tools. Fails with the names of those that it could not install.
pub(crate) fn required(repo: &Workspace, tools: &[Tool]) -> Result<()> {
    install(repo, tools);
    check(repo, tools)
}

/// Installs the missing tools where possible, and warns about the others.
pub(crate) fn optional(repo: &Workspace, tools: &[Tool]) {
    if let Err(missing) = required(repo, tools) {
        eprintln!("warning: {missing}");
    }
}

/// Returns the path of a cargo subcommand at a pinned version. Builds it in `target/tools` if it is missing.
pub(crate) fn cargo_tool(repo: &Workspace, (name, version): (&str, &str)) -> Result<PathBuf> {
    let root = repo.target(&format!("tools/{name}-{version}"));
    let program = root.join("bin").join(name);
    if !program.exists() {
        eprintln!("installing {name} {version} in target/tools; this takes a few minutes");
        // Optimizing would take minutes, to save seconds.
        let mut install =
            repo.cargo(&["install", "--locked", "--debug", "--version", version, name]);
        install.env("CARGO_PROFILE_DEV_DEBUG", "false");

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
    check(repo, &[GO])?;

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

/// Creates the root file system of a minimal Debian release with these comma-separated packages, unless it exists.
pub(crate) fn debian_root(
    repo: &Workspace,
    root: &Path,
    release: &str,
    packages: &str,
) -> Result<()> {
    if root.exists() {
        return Ok(());
    }

    let partial = root.with_extension("partial");
    create_empty_dir(&partial)?;
    let mut mmdebstrap = repo.command(MMDEBSTRAP.program);
    mmdebstrap.args(["--variant=minbase", "--include", packages, release]);
    // The security archive drops the packages of a release when its support ends.
    mmdebstrap.arg(format!("--aptopt=APT::Default-Release {release}"));
    // That option must not stay in the image, where apt has no package lists and would reject it.
    mmdebstrap.arg(r#"--customize-hook=rm "$1/etc/apt/apt.conf.d/99mmdebstrap""#);
    execute(mmdebstrap.arg(&partial))?;
    fs::rename(&partial, root).with_context(|| format!("failed to create {}", root.display()))
}

/// Waits until no other task installs anything, because apt-get fails while another one runs.
fn lock(repo: &Workspace) -> std::io::Result<File> {
    fs::create_dir_all(repo.target("tools"))?;
    let file = File::create(repo.target("tools/install.lock"))?;
    file.lock()?;
    Ok(file)
}

fn install(repo: &Workspace, tools: &[Tool]) {
    let _lock = lock(repo).inspect_err(|error| eprintln!("warning: {error}"));

    let mut missing = tools.to_vec();
    missing.retain(|tool| !tool.is_installed(repo));

    for source in [Source::Debian, Source::DebianArchive, Source::CondaForge] {
        let mut from_source = missing.iter().filter(|tool| tool.source == source);
        let packages: Vec<_> = from_source.clone().map(|tool| tool.package).collect();
        let result = match source {
            _ if packages.is_empty() => Ok(()),
            Source::Debian => install_from_debian(repo, &packages),
            Source::DebianArchive => {
                from_source.try_for_each(|tool| extract_from_debian(repo, tool))
            }
            Source::CondaForge => install_from_conda_forge(repo, &packages),
        };
        if let Err(error) = result {
            eprintln!("warning: {error:#}");
        }
    }
}

fn install_from_debian(repo: &Workspace, packages: &[&str]) -> Result<()> {
    let is_root = rustix::process::geteuid().is_root();
    if !is_on_path(repo, "apt-get") || !(is_root || is_on_path(repo, "sudo")) {
        return Ok(());
    }

    eprintln!("installing with apt-get: {}", packages.join(" "));

    let apt_get = |arguments: &[&str], packages: &[&str]| {
        let mut apt_get = repo.command(if is_root { "env" } else { "sudo" });
        apt_get.args(["DEBIAN_FRONTEND=noninteractive", "apt-get"]);
        execute(apt_get.args(arguments).args(packages).stdout(Stdio::null()))
    };
    let install = |packages| apt_get(&["install", "-qq", "--no-install-recommends"], packages);

    // Otherwise a user who may not use sudo would be asked for a password once per package.
    if !is_root {
        execute(repo.command("sudo").arg("true"))?;
    }

    if let Err(error) = apt_get(&["update", "-qq"], &[]) {
        eprintln!("warning: {error:#}; using the existing package lists");
    }

    if install(packages).is_ok() {
        return Ok(());
    }

    // One unavailable package must not keep the others from being installed.
    packages.chunks(1).map(install).fold(Ok(()), Result::and)
}

fn extract_from_debian(repo: &Workspace, tool: &Tool) -> Result<()> {
    if !is_on_path(repo, "apt-get") {
        return Ok(());
    }

    eprintln!(
        "extracting {} into target/tools from Debian's {}",
        tool.program, tool.package
    );

    let dir = repo.target("tools/debian");
    fs::create_dir_all(&dir).with_context(|| format!("failed to create {}", dir.display()))?;
    let script = r#"apt-get download -qq "$1" && dpkg-deb --fsys-tarfile "$1"_*.deb | tar x "./usr/bin/$2" && rm "$1"_*.deb"#;
    let mut shell = repo.command("sh");
    shell.args(["-c", script, "sh", tool.package, tool.program]);
    execute(shell.current_dir(dir))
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
