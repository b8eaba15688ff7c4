//! Build of the console: Rust to WebAssembly, wasm-bindgen, then the bundle that the server serves.

mod bundle;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result};
use wasm_bindgen_cli_support::Bindgen;

use crate::install;
use crate::workspace::{Workspace, execute, remove_dir};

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

/// Creates a cargo command for the console's crate. `target` is a triple or `host-tuple`.
///
/// With an explicit target, the flags do not apply to procedural macros, so all commands share one build of those.
pub(crate) fn cargo(
    repo: &Workspace,
    subcommand: &[&str],
    profile: ConsoleProfile,
    target: &str,
) -> Command {
    // nextest has profiles of its own.
    let profile_flag = if subcommand.contains(&"nextest") {
        "--cargo-profile"
    } else {
        "--profile"
    };

    let mut cargo = repo.cargo(subcommand);
    cargo.args([
        "--package=kvorum-ui",
        profile_flag,
        profile.name(),
        "--target",
        target,
    ]);
    cargo.env("CARGO_ENCODED_RUSTFLAGS", RUSTFLAGS);
    cargo
}

/// Brings the bundle up to date, and returns its directory.
pub(crate) fn build(repo: &Workspace, profile: ConsoleProfile) -> Result<PathBuf> {
    install::rust_target(repo, TARGET)?;

    let name = profile.name();
    let module = repo.artifact(&format!("{TARGET}/{name}/kvorum-ui.wasm"));
    if !module.exists() {
        eprintln!("building the console; the first build takes a few minutes");
    }

    let mut compile = cargo(repo, &["build"], profile, TARGET);
    if profile == ConsoleProfile::Dist {
        let flags = format!("{RUSTFLAGS}\x1f{}", repo.path_remapping()?.join("\x1f"));
        compile
            .arg("--locked")
            .env("CARGO_ENCODED_RUSTFLAGS", flags);
    }

    execute(&mut compile)?;

    // A new bundle makes cargo relink a server that embeds it, so an up-to-date one is left alone.
    let assets = repo.path().join("assets");
    let bundle = repo.target("bundles").join(name);
    let xtask = std::env::current_exe().context("failed to find the path of xtask")?;
    let mut inputs = bundle::static_inputs(&assets).chain([module.clone(), xtask]);
    let built = modified(&bundle.join(bundle::PAGE));
    if built.is_some() && inputs.all(|input| modified(&input) < built) {
        return Ok(bundle);
    }

    let bindings = bundle.with_extension("bindings");
    bind(&module, &bindings)?;
    let size = bundle::assemble(&assets, &bindings, &bundle, profile)?;
    remove_dir(&bindings)?;

    eprintln!("built the console: {} kB compressed", size / 1000);
    Ok(bundle)
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path)
        .and_then(|metadata| metadata.modified())
        .ok()
}

/// Runs wasm-bindgen, which writes `kvorum.js` and `kvorum_bg.wasm` to `out`.
fn bind(module: &Path, out: &Path) -> Result<()> {
    Bindgen::new()
        .input_path(module)
        .out_name("kvorum")
        .web(true)?
        .typescript(false)
        .demangle(false)
        .omit_default_module_path(true)
        .remove_name_section(true)
        .remove_producers_section(true)
        .generate(out)
        .context("wasm-bindgen failed")
}
