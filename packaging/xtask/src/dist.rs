//! `cargo xtask dist`: packs the server as Debian and RPM packages, as a tarball with an installer and as a container
//! image, each with manual pages and completions where they have a place, and lists all libraries in it.
//!
//! The same sources and the same binary give the same bytes, in any directory.

mod architecture;
mod container_image;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::Value;

use crate::build;
use crate::console::ConsoleProfile;
use crate::workspace::{Workspace, create_empty_dir, execute, remove_dir};

pub(crate) use architecture::Architecture;
use container_image::Image;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Tools and their versions, which decide on the bytes of the packages.
const CARGO_DEB: (&str, &str) = ("cargo-deb", "3.8.0");
const CARGO_GENERATE_RPM: (&str, &str) = ("cargo-generate-rpm", "0.21.1");
const CARGO_CYCLONEDX: (&str, &str) = ("cargo-cyclonedx", "0.5.9");
/// Files of the tarball from `packaging/`, beside the binary.
const FILES: [&str; 8] = [
    "alerts.yaml",
    "grafana.json",
    "install.sh",
    "kvorum-cert-renew@.service",
    "kvorum-cert-renew@.timer",
    "kvorum.service",
    "kvorum.sysusers",
    "kvorum.toml",
];
/// Completion scripts: the shell and the file name.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "kvorum"),
    ("zsh", "_kvorum"),
    ("fish", "kvorum.fish"),
];
/// Highest accepted exposure of the unit, in tenths.
const EXPOSURE_MAX: &str = "--threshold=15";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Processor architecture: x86_64 or aarch64
    #[arg(long, default_value = std::env::consts::ARCH)]
    arch: String,
    /// Package this binary instead of building one
    #[arg(long, value_name = "FILE", conflicts_with = "arch")]
    binary: Option<PathBuf>,
}

/// Creates the packages and their checksums in `target/packages/ARCHITECTURE`.
pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    let binary = match &options.binary {
        Some(binary) => binary.clone(),
        None => build_binary(repo, &Architecture::named(&options.arch)?)?,
    };
    let architecture = Architecture::of(&binary)?;
    let tools = [CARGO_DEB, CARGO_GENERATE_RPM, CARGO_CYCLONEDX].map(|tool| cargo_tool(repo, tool));
    let [cargo_deb, cargo_generate_rpm, cargo_cyclonedx] = tools;
    let out = repo.target("packages").join(architecture.name);
    create_empty_dir(&out)?;

    // There the tools look for a built server.
    let build = out.join(architecture.target);
    let files = build.join("release");
    lay_out(repo, &binary, &files)?;

    let epoch = source_date_epoch(repo)?;
    let target = ["--target", architecture.target];
    let pack = |tool: PathBuf| {
        let mut pack = Command::new(tool);
        pack.current_dir(repo.path())
            .env("CARGO_TARGET_DIR", &out)
            .env("SOURCE_DATE_EPOCH", &epoch);
        pack
    };

    let mut deb = pack(cargo_deb?);
    deb.args(["--no-build", "--no-strip", "--locked", "--package=kvorum"]);
    execute(deb.args(target).arg("--output").arg(&out))?;
    let mut rpm = pack(cargo_generate_rpm?);
    rpm.args(["--package=server/kvorum", "--auto-req=no"]);
    execute(rpm.args(target).arg("--output").arg(&out))?;

    let name = format!("kvorum-{VERSION}-{}", architecture.name);
    let libraries = out.join(format!("{name}.cdx.json"));
    let mut cyclonedx = pack(cargo_cyclonedx?);
    cyclonedx.arg("cyclonedx").args(target);
    list_libraries(cyclonedx, &libraries)?;

    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner"])
        .args(["--mode=u=rwX,go=rX", "--use-compress-program=gzip -9n"])
        .arg(format!("--mtime=@{epoch}"))
        .arg(format!("--transform=s,^release,{name},"))
        .arg(format!("--file=../{name}.tar.gz"))
        .args(["--create", "release"]);
    execute(tar.current_dir(&build))?;

    let modified = epoch.parse().context("SOURCE_DATE_EPOCH")?;
    for (kind, suffix) in [(Image::Kvorum, "oci"), (Image::Etcd, "etcd.oci")] {
        let image = out.join(format!("{name}.{suffix}.tar"));
        container_image::write(kind, &files.join("kvorum"), VERSION, modified, &image)?;
    }

    remove_dir(&build)?;

    let sums = "sha256sum -- kvorum* > SHA256SUMS && cat SHA256SUMS";
    execute(Command::new("sh").args(["-c", sums]).current_dir(&out))?;
    eprintln!("packages: {}", out.display());
    Ok(())
}

/// Builds console and server as a release ships them, and returns the path of the static binary.
pub(crate) fn build_binary(repo: &Workspace, architecture: &Architecture) -> Result<PathBuf> {
    build_static(repo, architecture, "dist", ConsoleProfile::Dist)
}

/// Like [`build_binary`], but without optimization.
pub(crate) fn build_unoptimized(repo: &Workspace, architecture: &Architecture) -> Result<PathBuf> {
    build_static(repo, architecture, "dist-check", ConsoleProfile::Dev)
}

fn build_static(
    repo: &Workspace,
    architecture: &Architecture,
    profile: &str,
    console: ConsoleProfile,
) -> Result<PathBuf> {
    architecture.install_toolchain(repo)?;

    let rustflags = repo.path_remapping()?.join("\x1f");
    let cargo = || {
        // Selecting this package leaves out the features that only tests need, such as the simulator's mutants.
        let mut cargo = repo.cargo(&[
            "build",
            "--locked",
            "--package=kvorum",
            "--profile",
            profile,
        ]);
        cargo.env("CARGO_ENCODED_RUSTFLAGS", &rustflags);
        architecture.configure(&mut cargo);
        cargo
    };

    let bundle = build::console_and_libraries(repo, console, cargo())?;
    execute(cargo().env("KVORUM_CONSOLE_BUNDLE", bundle))?;

    let binary = repo.artifact(&format!("{}/{profile}/kvorum", architecture.target));
    architecture::require_static(&binary)?;
    Ok(binary)
}

/// Returns the path of a tool of cargo, and installs it if it is missing.
fn cargo_tool(repo: &Workspace, (name, version): (&str, &str)) -> Result<PathBuf> {
    let root = repo.target(&format!("tools/{name}-{version}"));
    let program = root.join("bin").join(name);
    if !program.exists() {
        eprintln!(
            "packages: installing {name} {version} into target/tools; this takes some minutes"
        );
        let mut install = repo.cargo(&["install", "--locked", "--version", version, name]);

        // Without a target directory, cargo removes what it has built.
        install
            .arg("--root")
            .arg(root)
            .env_remove("CARGO_TARGET_DIR");
        execute(&mut install)?;
    }

    Ok(program)
}

/// Writes the list of all libraries in the server, with versions and licences (SBOM), in the CycloneDX format.
fn list_libraries(mut cyclonedx: Command, to: &Path) -> Result<()> {
    // The tool writes beside each manifest of the workspace.
    let sources = to.with_extension("sources");
    create_empty_dir(&sources)?;
    let mut export = Command::new("sh");
    export.args(["-c", r#"git archive HEAD | tar -x -C "$0""#]);

    let repo = cyclonedx.get_current_dir().unwrap_or(Path::new("."));
    execute(export.arg(&sources).current_dir(repo))?;
    cyclonedx.args(["--format=json", "--override-filename=libraries"]);

    // Otherwise cargo leaves a file of its own beside the packages.
    cyclonedx.env_remove("CARGO_TARGET_DIR");
    execute(cyclonedx.current_dir(&sources))?;
    let list = fs::read_to_string(sources.join("server/kvorum/libraries.json"));
    let list = without_own_path(&list.context("the list of libraries")?)?;
    fs::write(to, list).with_context(|| format!("write {}", to.display()))?;
    remove_dir(&sources)
}

/// Replaces the directory in which our own crates lay on this machine, which the tool takes for a part of their names.
fn without_own_path(list: &str) -> Result<String> {
    let parsed: Value = serde_json::from_str(list).context("the list of libraries")?;
    let server = parsed["metadata"]["component"]["bom-ref"].as_str();
    let (dir, _) = server
        .and_then(|name| name.rsplit_once("/server/kvorum"))
        .context("the list of libraries is not that of the server")?;
    Ok(list.replace(dir, "path+file:///kvorum"))
}

/// Copies all files of the tarball to a new directory.
fn lay_out(repo: &Workspace, binary: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("make {}", to.display()))?;
    let copy = |from: &Path, name: &str| {
        fs::copy(from, to.join(name)).with_context(|| format!("copy {}", from.display()))
    };
    copy(binary, "kvorum")?;
    for name in FILES {
        copy(&repo.path().join("packaging").join(name), name)?;
    }

    let architecture = Architecture::of(binary)?;
    execute(
        architecture
            .command(repo, binary)?
            .arg("man")
            .arg(to.join("man")),
    )?;

    let completions = to.join("completions");
    create_empty_dir(&completions)?;
    for (shell, name) in COMPLETIONS {
        let path = completions.join(name);
        let file = fs::File::create(&path).with_context(|| format!("write {}", path.display()))?;
        let mut write = architecture.command(repo, binary)?;
        execute(write.args(["completions", shell]).stdout(file))?;
    }

    Ok(())
}

/// Returns the time that all packed files get: that of the last commit, unless the environment has one.
fn source_date_epoch(repo: &Workspace) -> Result<String> {
    if let Ok(given) = std::env::var("SOURCE_DATE_EPOCH") {
        return Ok(given);
    }

    let mut git = Command::new("git");
    git.args(["log", "-1", "--format=%ct"]);
    let output = git.current_dir(repo.path()).output().context("start git")?;
    if !output.status.success() {
        bail!("git does not know the time of the last commit: set SOURCE_DATE_EPOCH");
    }

    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Installs the tarball's files into an empty directory, and has systemd verify and rate the unit there.
pub(crate) fn check_installation(repo: &Workspace, binary: &Path) -> Result<()> {
    let dir = repo.target("packages-test");
    create_empty_dir(&dir)?;
    let files = dir.join("files");
    let root = dir.join("root");
    let units = root.join("usr/lib/systemd/system");
    fs::create_dir_all(&units).with_context(|| format!("make {}", units.display()))?;

    // Every service depends on this one, and the directory is all that systemd sees.
    fs::write(units.join("sysinit.target"), "[Unit]\n").context("write sysinit.target")?;

    // The unit's only other program.
    fs::create_dir_all(root.join("bin")).context("make bin")?;
    fs::copy("/bin/sh", root.join("bin/sh")).context("copy sh")?;

    lay_out(repo, binary, &files)?;
    let mut install = Command::new("sh");
    execute(install.arg(files.join("install.sh")).env("DESTDIR", &root))?;

    let analyze = |words: &[&str]| {
        let mut analyze = Command::new("systemd-analyze");
        analyze
            .args(words)
            .arg("--root")
            .arg(&root)
            .arg("kvorum.service");
        execute(&mut analyze)
    };
    analyze(&["verify", "--man=no", "--recursive-errors=no"])?;
    analyze(&["security", "--offline=true", "--no-pager", EXPOSURE_MAX])?;

    remove_dir(&dir)
}
