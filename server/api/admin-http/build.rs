//! In a release build, embeds the manual and the console's files, or a page that explains how to build the console.
//!
//! Reads the output of `cargo xtask` in `target/bundles/console` (or in `KVORUM_CONSOLE_BUNDLE`), including the
//! precompressed files. The server also builds without it. The manual is rendered here, so every binary includes it.

#[path = "src/routes/static_files/manual.rs"]
mod manual;

use std::env;
use std::fmt::Write;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};

const PLACEHOLDER: &str = "src/routes/static_files/placeholder.html";
const WITHOUT_CONSOLE: &str = "THIS BINARY WILL HAVE NO WEB CONSOLE, because cargo alone cannot build it. \
    Use `cargo xtask run --release` or `cargo xtask dist` instead.";

fn main() -> io::Result<()> {
    println!("cargo:rustc-check-cfg=cfg(embedded_files)");
    println!("cargo:rerun-if-changed=build.rs");

    // Cargo reports "release" for every profile that inherits from it.
    if env::var_os("PROFILE").is_some_and(|profile| profile == "debug") {
        return Ok(());
    }

    println!("cargo:rustc-cfg=embedded_files");
    println!("cargo:rerun-if-env-changed=KVORUM_CONSOLE_BUNDLE");
    println!("cargo:rerun-if-changed=../../../assets");
    println!("cargo:rerun-if-changed={PLACEHOLDER}");

    let dist = dist()?;
    println!("cargo:rerun-if-changed={}", dist.display());
    let files = if dist.join("index.html").exists() {
        bundle_files(&dist)?
    } else {
        println!("cargo:warning={WITHOUT_CONSOLE}");
        vec![("index.html".to_owned(), from_manifest(PLACEHOLDER))]
    };

    let mut code = String::from("const ASSETS: &[Asset] = &[\n");
    for (name, path) in files {
        code.push_str(&asset(&name, &path)?);
    }

    code.push_str("];\nconst MANUAL: &[Asset] = &[\n");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let manual = out.join("manual");
    for (name, bytes) in manual::files(&from_manifest("../../../assets"))? {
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

fn from_manifest(path: &str) -> PathBuf {
    Path::new(&env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR")).join(path)
}

/// Returns the directory to embed. It is created if it does not exist, as cargo would otherwise run this script in
/// every build.
fn dist() -> io::Result<PathBuf> {
    if let Some(path) = env::var_os("KVORUM_CONSOLE_BUNDLE") {
        return Ok(PathBuf::from(path));
    }
    let dist = from_manifest("../../../target/bundles/console");
    fs::create_dir_all(&dist)?;
    dist.canonicalize()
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
