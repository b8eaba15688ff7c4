//! In an optimized build, embeds the console and the manual, including their precompressed files.
//!
//! `cargo xtask` supplies the console's bundle, which it builds beside the server. For plain cargo, this script builds it.

#[path = "src/routes/static_files/manual.rs"]
mod manual;

use std::env;
use std::fmt::Write;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use console_build::{BUNDLE_VARIABLE, ConsoleBuild, ConsoleProfile};

/// What the console is built from, besides `assets`.
const CONSOLE_SOURCES: [&str; 5] = [
    "Cargo.lock",
    "Cargo.toml",
    "packaging/console-bundler",
    "server/common",
    "ui",
];

/// Starts of the variables with which a user or cargo has configured the server's build, and not the console's.
const OUTER_VARIABLES: [&str; 11] = [
    "CARGO_BUILD_RUSTFLAGS",
    "CARGO_BUILD_TARGET",
    "CARGO_CFG_",
    "CARGO_ENCODED_RUSTFLAGS",
    "CARGO_FEATURE_",
    "CARGO_MANIFEST_",
    "CARGO_PKG_",
    "CARGO_PROFILE_",
    "CLIPPY_",
    "RUSTC_WORKSPACE_WRAPPER",
    "RUSTFLAGS",
];

fn main() {
    if let Err(error) = embed() {
        println!("cargo::error=failed to embed the console and the manual: {error}");
    }
}

fn embed() -> io::Result<()> {
    println!("cargo:rustc-check-cfg=cfg(embedded_files)");
    println!("cargo:rerun-if-changed=build.rs");

    // Cargo reports "release" for every profile that inherits from it.
    if env::var_os("PROFILE").is_some_and(|profile| profile == "debug") {
        return Ok(());
    }

    println!("cargo:rustc-cfg=embedded_files");
    println!("cargo:rerun-if-env-changed={BUNDLE_VARIABLE}");

    let sources = variable("CARGO_MANIFEST_DIR")
        .join("../../..")
        .canonicalize()?;
    let out = variable("OUT_DIR");
    let assets = sources.join("assets");
    println!("cargo:rerun-if-changed={}", assets.display());

    let bundle = match env::var_os(BUNDLE_VARIABLE) {
        Some(supplied) => {
            println!("cargo:rerun-if-changed={}", supplied.display());
            PathBuf::from(supplied)
        }
        None => build_console(&sources, &out)?,
    };

    let mut code = String::from("const ASSETS: &[Asset] = &[\n");
    for (name, path) in bundle_files(&bundle)? {
        code.push_str(&asset(&name, &path)?);
    }

    code.push_str("];\nconst MANUAL: &[Asset] = &[\n");
    let manual = out.join("manual");
    for (name, bytes) in manual::files(&assets)? {
        let path = manual.join(&name);
        fs::create_dir_all(path.parent().unwrap_or(&manual))?;
        fs::write(&path, &bytes)?;
        if !name.ends_with(".png") && !name.ends_with(".woff2") {
            compress(&bytes, &path)?;
        }
        code.push_str(&asset(&name, &path)?);
    }

    code.push_str("];\n");
    fs::write(out.join("assets.rs"), code)
}

/// Writes `bytes`, compressed with brotli, to `path` with `.br` appended.
fn compress(bytes: &[u8], path: &Path) -> io::Result<()> {
    let parameters = brotli::enc::BrotliEncoderParams {
        quality: 9,
        ..Default::default()
    };
    let mut copy = fs::File::create(path.with_added_extension("br"))?;
    brotli::BrotliCompress(&mut &bytes[..], &mut copy, &parameters).map(|_| ())
}

/// Returns a path that cargo passes to build scripts.
fn variable(name: &str) -> PathBuf {
    PathBuf::from(env::var_os(name).expect("cargo sets it"))
}

/// Builds the console with a nested cargo, and returns the directory of its bundle.
///
/// Everything is written below `out`: the outer cargo has locked its own target directory, and owns the sources during an
/// installation.
fn build_console(sources: &Path, out: &Path) -> io::Result<PathBuf> {
    for source in CONSOLE_SOURCES {
        println!("cargo:rerun-if-changed={}", sources.join(source).display());
    }

    let artifacts = out.join("target");
    let cargo = || {
        let mut cargo = Command::new(variable("CARGO"));
        for (name, _) in env::vars_os() {
            let is_outer = |start: &&str| name.as_encoded_bytes().starts_with(start.as_bytes());
            if OUTER_VARIABLES.iter().any(is_outer) {
                cargo.env_remove(&name);
            }
        }

        // These override the user's configuration files. The bundler must run on this host.
        cargo.env("CARGO_TARGET_DIR", &artifacts);
        cargo.env("CARGO_BUILD_BUILD_DIR", &artifacts);
        cargo.env("CARGO_BUILD_TARGET", variable("HOST"));
        cargo.current_dir(sources);
        cargo
    };

    // A server that is built for speed of compilation gets such a console.
    let is_optimized = env::var_os("OPT_LEVEL").is_some_and(|level| level != "0");
    let build = ConsoleBuild {
        sources,
        artifacts: &artifacts,
        profile: if is_optimized {
            ConsoleProfile::Dist
        } else {
            ConsoleProfile::Dev
        },
        cargo: &cargo,
    };

    let bundle = out.join("console");
    build.bundle(&bundle)?;
    Ok(bundle)
}

/// Returns the names and paths of the uncompressed files, sorted so that the build is reproducible.
fn bundle_files(dist: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dist)? {
        let path = entry?.path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if !name.ends_with(".br") && !name.ends_with(".gz") {
            files.push((name, path));
        }
    }

    if !files.iter().any(|(name, _)| name == "index.html") {
        let dist = dist.display();
        return Err(io::Error::other(format!("{dist} has no index.html")));
    }

    files.sort();
    Ok(files)
}

fn asset(name: &str, path: &Path) -> io::Result<String> {
    let mut hash = DefaultHasher::new();
    fs::read(path)?.hash(&mut hash);
    let etag = format!("\"{:016x}\"", hash.finish());
    let mut code = String::new();
    let _ = writeln!(
        code,
        "    Asset {{ name: {name:?}, etag: {etag:?}, plain: include_bytes!({path:?}), brotli: {}, gzip: {} }},",
        compressed_expr(path, "br"),
        compressed_expr(path, "gz"),
    );
    Ok(code)
}

/// Returns the Rust expression that embeds the compressed copy of a file, or `None`.
fn compressed_expr(path: &Path, suffix: &str) -> String {
    let mut copy = path.as_os_str().to_owned();
    copy.push(format!(".{suffix}"));
    let copy = PathBuf::from(copy);
    if copy.exists() {
        format!("Some(include_bytes!({copy:?}))")
    } else {
        "None".to_owned()
    }
}
