//! Build of the console: Rust to WebAssembly, and then `packaging/console-bundler`.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::install;
use crate::workspace::{Workspace, execute};

pub(crate) const TARGET: &str = "wasm32-unknown-unknown";

/// Makes Leptos erase the types of views. The console then compiles much faster, and is a tenth smaller.
const RUSTFLAGS: &str = "--cfg=erase_components";

/// How the console is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsoleProfile {
    /// Quick to build, and several times larger.
    Dev,
    /// Optimized for size, compressed with brotli, and checked against the size budget.
    Dist,
}

impl ConsoleProfile {
    /// Returns the name of the cargo profile, which is also that of the bundle's directory.
    fn name(self) -> &'static str {
        match self {
            Self::Dev => "console",
            Self::Dist => "console-dist",
        }
    }
}

/// Creates the cargo command that compiles the console to WebAssembly.
pub(crate) fn compile(repo: &Workspace, profile: ConsoleProfile) -> Result<Command> {
    install::rust_target(repo, TARGET)?;

    let mut cargo = repo.cargo(&["build", "--package=kvorum-ui", "--target", TARGET]);
    cargo.args(["--profile", profile.name()]);

    let mut flags = vec![RUSTFLAGS.to_owned()];
    if profile == ConsoleProfile::Dist {
        flags.extend(repo.path_remapping()?);
        cargo.arg("--locked");
    }
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    Ok(cargo)
}

/// Brings the bundle up to date, and returns its directory.
pub(crate) fn build(repo: &Workspace, profile: ConsoleProfile) -> Result<PathBuf> {
    let name = profile.name();
    let bundle = repo.target("bundles").join(name);

    // `run` may still be building the console when the user starts `test`.
    fs::create_dir_all(repo.target("bundles")).context("failed to create target/bundles")?;
    let lock = File::create(bundle.with_extension("lock"));
    let _lock = lock
        .and_then(|file| file.lock().map(|()| file))
        .context("failed to lock the console's bundle")?;

    execute(&mut compile(repo, profile)?)?;

    let purpose = match profile {
        ConsoleProfile::Dev => "--purpose=development",
        ConsoleProfile::Dist => "--purpose=package",
    };
    let module = repo.artifact(&format!("{TARGET}/{name}/kvorum-ui.wasm"));
    let mut bundler = repo.cargo(&["run", "--bin=console-bundler", "--", purpose]);
    bundler.arg("--module").arg(module);
    bundler.arg("--assets").arg(repo.path().join("assets"));
    execute(bundler.arg("--out").arg(&bundle))?;

    Ok(bundle)
}
