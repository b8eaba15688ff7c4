//! Turns the console's WebAssembly module and the files in `assets/` into the bundle that the server serves.
//!
//! `packaging/console-build` runs it. It is a binary of its own, because wasm-bindgen takes a minute to compile, and every
//! task of xtask and every build of the server would wait for that.

mod bundle;

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, fs};

use anyhow::{Context, Result};
use clap::Parser;
use wasm_bindgen_cli_support::Bindgen;

use bundle::Purpose;

#[derive(Debug, Parser)]
struct Options {
    /// The module that cargo has built from `ui`
    #[arg(long, value_name = "FILE")]
    module: PathBuf,
    /// The directory with the page, the style sheets and the scripts
    #[arg(long, value_name = "DIR")]
    assets: PathBuf,
    /// The directory to replace with the bundle
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    #[arg(long)]
    purpose: Purpose,
}

fn main() -> Result<()> {
    let options = Options::parse();

    // A new bundle makes cargo relink a server that embeds it, so an up-to-date one is left alone.
    if is_up_to_date(&options)? {
        return Ok(());
    }

    let bindings = options.out.with_extension("bindings");
    bind(&options.module, &bindings)?;
    let size = bundle::assemble(&options.assets, &bindings, &options.out, options.purpose)?;
    bundle::remove_dir(&bindings)?;

    eprintln!("built the console: {} kB compressed", size / 1000);
    Ok(())
}

fn is_up_to_date(options: &Options) -> Result<bool> {
    let bundler = env::current_exe().context("failed to find the path of the bundler")?;
    let mut inputs =
        bundle::static_inputs(&options.assets).chain([options.module.clone(), bundler]);

    let built = modified(&options.out.join(bundle::PAGE));
    Ok(built.is_some() && inputs.all(|input| modified(&input) < built))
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
