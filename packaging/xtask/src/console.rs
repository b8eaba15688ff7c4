//! The console's bundles in `target/bundles`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use console_build::ConsoleBuild;

pub(crate) use console_build::{ConsoleProfile, TARGET};

use crate::workspace::Workspace;

/// Budget for what a first visit downloads from the packaged binary: all files as brotli, in bytes.
///
/// The server's build script does not check it, because a user's compiler may be another than the pinned one.
const SIZE_BUDGET: u64 = 1_500_000;

/// Creates the cargo command that compiles the console to WebAssembly.
pub(crate) fn compile(repo: &Workspace, profile: ConsoleProfile) -> Result<Command> {
    Ok(with_build(repo, profile, |build| build.compile())?)
}

/// Brings the bundle up to date, and returns its directory.
pub(crate) fn build(repo: &Workspace, profile: ConsoleProfile) -> Result<PathBuf> {
    let bundle = repo.target("bundles").join(profile.name());

    // `run` may still be building the console when the user starts `test`.
    fs::create_dir_all(repo.target("bundles")).context("failed to create target/bundles")?;
    let lock = File::create(bundle.with_extension("lock"));
    let _lock = lock
        .and_then(|file| file.lock().map(|()| file))
        .context("failed to lock the console's bundle")?;

    with_build(repo, profile, |build| build.bundle(&bundle))?;
    if profile == ConsoleProfile::Dist {
        check_size(&bundle)?;
    }
    Ok(bundle)
}

fn with_build<T>(
    repo: &Workspace,
    profile: ConsoleProfile,
    step: impl FnOnce(&ConsoleBuild<'_>) -> T,
) -> T {
    step(&ConsoleBuild {
        sources: repo.path(),
        artifacts: &repo.artifact(""),
        profile,
        cargo: &|| repo.cargo(&[]),
    })
}

fn check_size(bundle: &Path) -> Result<()> {
    let mut size = 0;
    for entry in fs::read_dir(bundle).context("failed to list the console's bundle")? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "br") {
            size += path.metadata()?.len();
        }
    }

    ensure!(
        size <= SIZE_BUDGET,
        "the console exceeds its size budget: {size} bytes as brotli, of {SIZE_BUDGET}"
    );
    Ok(())
}
