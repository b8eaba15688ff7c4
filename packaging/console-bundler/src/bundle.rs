//! The files for the browser: names with a content hash, and compressed copies.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::ValueEnum;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};

/// The only file whose name has no hash.
pub(crate) const PAGE: &str = "index.html";

// A file may refer to those before it, in these two lists.
const BINDINGS: [&str; 2] = ["kvorum_bg.wasm", "kvorum.js"];
const ASSETS: [&str; 7] = [
    "inter.woff2",
    "tokens.css",
    "console.css",
    "theme.js",
    "icon.svg",
    "boot.js",
    PAGE,
];

/// What a bundle is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Purpose {
    /// Compressed quickly, with gzip
    Development,
    /// Compressed as far as possible, with brotli
    Package,
}

/// Returns the files in `assets` that go into the bundle.
pub(crate) fn static_inputs(assets: &Path) -> impl Iterator<Item = PathBuf> {
    ASSETS.iter().map(|name| assets.join(name))
}

/// Fills `bundle` from `assets` and the output of wasm-bindgen. Returns the compressed size in bytes.
pub(crate) fn assemble(
    assets: &Path,
    bindings: &Path,
    bundle: &Path,
    purpose: Purpose,
) -> Result<usize> {
    // Renamed at the end, so that an interrupted run leaves no partial bundle.
    let staging = bundle.with_extension("new");
    remove_dir(&staging)?;
    fs::create_dir_all(&staging)
        .with_context(|| format!("failed to create {}", staging.display()))?;

    let mut size = 0;
    let mut renamed = Vec::new();
    let generated = BINDINGS.map(|name| (bindings, name));
    for (dir, name) in generated
        .into_iter()
        .chain(ASSETS.map(|name| (assets, name)))
    {
        let source = dir.join(name);
        let mut bytes =
            fs::read(&source).with_context(|| format!("failed to read {}", source.display()))?;
        if !name.ends_with(".wasm") && !name.ends_with(".woff2") {
            bytes = replace_references(&bytes, &renamed);
        }

        let new_name = if name == PAGE {
            name.to_owned()
        } else {
            hashed_name(name, &bytes)
        };
        size += store(&staging.join(&new_name), &bytes, purpose)?;
        renamed.push((name, new_name));
    }

    remove_dir(bundle)?;
    fs::rename(&staging, bundle)
        .with_context(|| format!("failed to create {}", bundle.display()))?;
    Ok(size)
}

/// Replaces plain file names, written as `/name`, with the hashed ones.
fn replace_references(text: &[u8], renamed: &[(&str, String)]) -> Vec<u8> {
    let mut text = String::from_utf8_lossy(text).into_owned();
    for (name, hashed) in renamed {
        text = text.replace(&format!("/{name}"), &format!("/{hashed}"));
    }
    text.into_bytes()
}

/// Returns the name with a content hash: `kvorum.js` becomes `kvorum-1f0c….js`.
fn hashed_name(name: &str, bytes: &[u8]) -> String {
    let hash = HEXLOWER.encode(&Sha256::digest(bytes));
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    format!("{stem}-{hash:.16}.{extension}")
}

/// Writes a file and its compressed copy, and returns the size of that.
fn store(path: &Path, bytes: &[u8], purpose: Purpose) -> Result<usize> {
    // A package needs no gzip: the console is served over TLS or on loopback, and all browsers accept brotli over TLS.
    let (extension, copy) = match purpose {
        Purpose::Development => ("gz", gzip(bytes)?),
        Purpose::Package => ("br", brotli(bytes)?),
    };

    write(path, bytes)?;
    write(&path.with_added_extension(extension), &copy)?;
    Ok(copy.len())
}

#[cfg(not(feature = "package"))]
fn brotli(_: &[u8]) -> Result<Vec<u8>> {
    anyhow::bail!("the bundler was built without its feature `package`")
}

#[cfg(feature = "package")]
fn brotli(mut bytes: &[u8]) -> Result<Vec<u8>> {
    let parameters = brotli::enc::BrotliEncoderParams {
        quality: 11,
        lgwin: 22,
        size_hint: bytes.len(),
        ..Default::default()
    };
    let mut compressed = Vec::new();
    brotli::BrotliCompress(&mut bytes, &mut compressed, &parameters).context("brotli failed")?;
    Ok(compressed)
}

fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).context("gzip failed")?;
    encoder.finish().context("gzip failed")
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    fs::write(path, bytes).with_context(|| format!("failed to write {}", path.display()))
}

/// Deletes a directory with its contents, if it exists.
pub(crate) fn remove_dir(dir: &Path) -> Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    fs::remove_dir_all(dir).with_context(|| format!("failed to delete {}", dir.display()))
}
