//! `cargo xtask dist`: builds the Debian and RPM packages, a tarball with an installer, container images and an SBOM.
//!
//! The output is reproducible: the same commit, Rust toolchain and C toolchain produce the same bytes in any directory.

mod architecture;
mod container_image;
mod licenses;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use serde_json::Value;

use crate::console::ConsoleProfile;
use crate::workspace::{
    COMPILER_WRAPPER, Workspace, create_empty_dir, execute, remove_dir, stdout, write,
};
use crate::{build, install};

pub(crate) use architecture::{Architecture, MUSL_GCC};
use container_image::Image;

/// Version of the workspace in `Cargo.toml`.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Packaging tools. Their versions are pinned because they affect the bytes of the packages.
const CARGO_DEB: (&str, &str) = ("cargo-deb", "3.8.0");
const CARGO_GENERATE_RPM: (&str, &str) = ("cargo-generate-rpm", "0.21.1");
const CARGO_CYCLONEDX: (&str, &str) = ("cargo-cyclonedx", "0.5.9");
/// Files from `packaging/` that go into the tarball next to the binary.
const FILES: [&str; 10] = [
    "alerts.yaml",
    "grafana.json",
    "install.sh",
    "kvorum-cert-renew@.service",
    "kvorum-cert-renew@.timer",
    "kvorum-export@.service",
    "kvorum-list-remains",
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
/// Highest accepted `systemd-analyze security` exposure score of the unit, in tenths.
const EXPOSURE_MAX: &str = "--threshold=15";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Processor architecture: x86_64 or aarch64
    #[arg(long, default_value = std::env::consts::ARCH)]
    arch: String,
    /// Package this binary instead of building one
    #[arg(long, value_name = "FILE", conflicts_with = "arch")]
    binary: Option<PathBuf>,
    /// Create only these formats, which saves compiling the tools for the others
    #[arg(long, value_delimiter = ',', default_values = ["deb", "rpm", "tarball", "image", "sbom"])]
    format: Vec<Format>,
}

/// A kind of file in `target/packages`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Deb,
    Rpm,
    Tarball,
    Image,
    Sbom,
}

/// Creates the packages and their checksums in `target/packages/ARCHITECTURE`.
pub(crate) fn run(repo: &Workspace, options: &Options) -> Result<()> {
    let binary = match &options.binary {
        Some(binary) => binary.clone(),
        None => build_binary(repo, &Architecture::named(&options.arch)?)?,
    };

    package(repo, &binary, &options.format).map(drop)
}

/// Packages a static binary, and returns the directory with the packages.
pub(crate) fn package(repo: &Workspace, binary: &Path, formats: &[Format]) -> Result<PathBuf> {
    package_below(repo, binary, formats, &repo.target("packages"))
}

/// Like [`package`], for packages that must not be mistaken for those of a release.
pub(crate) fn package_below(
    repo: &Workspace,
    binary: &Path,
    formats: &[Format],
    parent: &Path,
) -> Result<PathBuf> {
    let architecture = Architecture::of(binary)?;
    let out = parent.join(architecture.name);
    create_empty_dir(&out)?;

    // The packaging tools expect the binary in this directory.
    let build = out.join(architecture.target);
    let files = build.join("release");
    stage_files(repo, binary, &files)?;

    let epoch = source_date_epoch(repo)?;
    let name = file_stem(&architecture);
    let target = ["--target", architecture.target];
    let pack = |tool| -> Result<Command> {
        let mut pack = Command::new(install::cargo_tool(repo, tool)?);
        pack.current_dir(repo.path())
            .env("CARGO_TARGET_DIR", &out)
            .env("SOURCE_DATE_EPOCH", &epoch);
        Ok(pack)
    };

    for format in formats {
        match format {
            Format::Deb => {
                let mut deb = pack(CARGO_DEB)?;
                deb.args(["--no-build", "--no-strip", "--locked", "--package=kvorum"]);
                execute(deb.args(target).arg("--output").arg(&out))?;
            }
            Format::Rpm => {
                let mut rpm = pack(CARGO_GENERATE_RPM)?;
                rpm.args(["--package=server/kvorum", "--auto-req=no"]);
                execute(rpm.args(target).arg("--output").arg(&out))?;
            }
            Format::Tarball => {
                let mut tar = Command::new("tar");
                tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner"])
                    .args(["--mode=u=rwX,go=rX", "--use-compress-program=gzip -9n"])
                    .arg(format!("--mtime=@{epoch}"))
                    .arg(format!("--transform=s,^release,{name},"))
                    .arg(format!("--file=../{name}.tar.gz"))
                    .args(["--create", "release"]);
                execute(tar.current_dir(&build))?;
            }
            Format::Image => {
                let modified = epoch.parse().context("invalid SOURCE_DATE_EPOCH")?;
                for (kind, suffix) in [(Image::Kvorum, "oci"), (Image::Etcd, "etcd.oci")] {
                    let image = out.join(format!("{name}.{suffix}.tar"));
                    container_image::write(kind, &files, VERSION, modified, &image)?;
                }
            }
            Format::Sbom => {
                let mut cyclonedx = pack(CARGO_CYCLONEDX)?;
                cyclonedx.arg("cyclonedx").args(target);
                write_sbom(cyclonedx, &out.join(format!("{name}.cdx.json")))?;
            }
        }
    }

    remove_dir(&build)?;

    write_checksums(&out)?;
    eprintln!("packages: {}", out.display());
    Ok(out)
}

/// Returns the Debian package in a directory that [`package`] has filled.
pub(crate) fn debian_package_in(dir: &Path) -> Result<PathBuf> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|file| file.path())
        .find(|path| path.extension().is_some_and(|extension| extension == "deb"))
        .with_context(|| format!("no package in {}: run `cargo xtask dist`", dir.display()))
}

/// Returns the name of the tarball without its extension, which is also the name of the directory in it.
pub(crate) fn file_stem(architecture: &Architecture) -> String {
    format!("kvorum-{VERSION}-{}", architecture.name)
}

/// Writes and prints `SHA256SUMS` for the packages in a directory.
pub(crate) fn write_checksums(dir: &Path) -> Result<()> {
    let sums = "sha256sum -- kvorum* > SHA256SUMS && cat SHA256SUMS";
    execute(Command::new("sh").args(["-c", sums]).current_dir(dir))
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
    architecture.check_toolchain(repo)?;

    let rustflags = console_build::path_remapping(repo.path()).join("\x1f");
    let protoc = bundled_protoc(repo)?;
    build::with_embedded_console(repo, console, |cargo| {
        cargo.args(["--profile", profile]);
        cargo.env("CARGO_ENCODED_RUSTFLAGS", &rustflags);
        cargo.env_remove(COMPILER_WRAPPER);
        cargo.env("PROTOC", &protoc);
        // age embeds its translations with the time at which cargo unpacked them. The value is constant, because cargo
        // does not rebuild the crate when it changes. It also keeps the build script of `member` from reading the clock.
        cargo.env("SOURCE_DATE_EPOCH", "0");
        architecture.configure(cargo);
    })?;

    let binary = repo.artifact(&format!("{}/{profile}/kvorum", architecture.target));
    architecture::require_static(&binary)?;
    Ok(binary)
}

/// Returns the `protoc` in the crate protobuf-build.
///
/// The build script of raft-proto prefers an installed one, and embeds a descriptor that depends on its version.
fn bundled_protoc(repo: &Workspace) -> Result<PathBuf> {
    let packages = locked_packages(repo)?;
    let package = packages
        .iter()
        .find(|package| package["name"] == "protobuf-build");
    let manifest = package
        .and_then(|package| package["manifest_path"].as_str())
        .context("protobuf-build is not a dependency")?;

    let host = std::env::consts::ARCH.replace("aarch64", "aarch_64");
    Ok(Path::new(manifest).with_file_name(format!("bin/protoc-linux-{host}")))
}

/// Returns the `cargo metadata` of every package in `Cargo.lock`.
fn locked_packages(repo: &Workspace) -> Result<Vec<Value>> {
    let metadata = stdout(&mut repo.cargo(&["metadata", "--locked", "--format-version=1"]))?;
    let mut metadata: Value = serde_json::from_str(&metadata)?;
    Ok(serde_json::from_value(metadata["packages"].take())?)
}

/// Writes the server's SBOM in the CycloneDX format.
fn write_sbom(mut cyclonedx: Command, to: &Path) -> Result<()> {
    // The tool writes next to every manifest in the workspace, so run it on a copy of the sources.
    let sources = to.with_extension("sources");
    create_empty_dir(&sources)?;
    let mut export = Command::new("sh");
    export.args(["-c", r#"git archive HEAD | tar -x -C "$0""#]);

    let repo = cyclonedx.get_current_dir().unwrap_or(Path::new("."));
    execute(export.arg(&sources).current_dir(repo))?;
    cyclonedx.args(["--format=json", "--override-filename=libraries"]);

    // Otherwise cargo leaves a stray file next to the packages.
    cyclonedx.env_remove("CARGO_TARGET_DIR");
    execute(cyclonedx.current_dir(&sources))?;
    let list = fs::read_to_string(sources.join("server/kvorum/libraries.json"));
    let list = normalize_paths(&list.context("failed to read the SBOM")?)?;
    write(to, list)?;
    remove_dir(&sources)
}

/// Replaces the local source directory, which the tool includes in the references to our own crates.
fn normalize_paths(list: &str) -> Result<String> {
    let parsed: Value = serde_json::from_str(list).context("failed to parse the SBOM")?;
    let server = parsed["metadata"]["component"]["bom-ref"].as_str();
    let (dir, _) = server
        .and_then(|name| name.rsplit_once("/server/kvorum"))
        .context("the SBOM does not describe the server")?;
    Ok(list.replace(dir, "path+file:///kvorum"))
}

/// Copies all files of the tarball to a new directory.
fn stage_files(repo: &Workspace, binary: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("failed to create {}", to.display()))?;
    let copy = |from: &Path, name: &str| {
        fs::copy(from, to.join(name)).with_context(|| format!("failed to copy {}", from.display()))
    };
    copy(binary, "kvorum")?;
    for name in FILES {
        copy(&repo.path().join("packaging").join(name), name)?;
    }

    let architecture = Architecture::of(binary)?;
    licenses::stage(repo, &architecture, &to.join("licenses"))?;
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
        let file = fs::File::create(&path)
            .with_context(|| format!("failed to create {}", path.display()))?;
        let mut command = architecture.command(repo, binary)?;
        execute(command.args(["completions", shell]).stdout(file))?;
    }

    Ok(())
}

/// Returns the timestamp for all packaged files: `SOURCE_DATE_EPOCH` if set, otherwise the time of the last commit.
fn source_date_epoch(repo: &Workspace) -> Result<String> {
    if let Ok(epoch) = std::env::var("SOURCE_DATE_EPOCH") {
        return Ok(epoch);
    }

    let time = stdout(repo.command("git").args(["log", "-1", "--format=%ct"]))
        .context("failed to get the time of the last commit from git; set SOURCE_DATE_EPOCH")?;
    Ok(time.trim().to_owned())
}

/// Installs the tarball's files into an empty directory, and has systemd verify and rate the unit there.
pub(crate) fn check_installation(repo: &Workspace, binary: &Path) -> Result<()> {
    let dir = repo.target("packages-test");
    create_empty_dir(&dir)?;
    let files = dir.join("files");
    let root = dir.join("root");
    let units = root.join("usr/lib/systemd/system");
    fs::create_dir_all(&units).with_context(|| format!("failed to create {}", units.display()))?;

    // Every service depends on this target, and systemd sees only this root directory.
    write(&units.join("sysinit.target"), "[Unit]\n")?;

    // The only other executable that the unit refers to.
    fs::create_dir_all(root.join("bin")).context("failed to create bin")?;
    fs::copy("/bin/sh", root.join("bin/sh")).context("failed to copy /bin/sh")?;

    stage_files(repo, binary, &files)?;
    let mut install = Command::new("sh");
    execute(install.arg(files.join("install.sh")).env("DESTDIR", &root))?;

    let analyze = |arguments: &[&str]| {
        let mut analyze = Command::new("systemd-analyze");
        analyze
            .args(arguments)
            .arg("--root")
            .arg(&root)
            .arg("kvorum.service");
        execute(&mut analyze)
    };
    analyze(&["verify", "--man=no", "--recursive-errors=no"])?;
    analyze(&["security", "--offline=true", "--no-pager", EXPOSURE_MAX])?;

    remove_dir(&dir)
}

#[cfg(test)]
mod tests {
    use super::VERSION;

    #[test]
    fn examples_use_the_image_of_this_version() {
        let compose = include_str!("../../../compose.yaml");
        assert!(compose.contains(&format!("localhost/kvorum:{VERSION}\n")));

        let chart = include_str!("../../../helm/Chart.yaml");
        assert!(chart.contains(&format!("version: {VERSION}\nappVersion: {VERSION}\n")));
    }
}
