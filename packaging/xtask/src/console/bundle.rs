//! The files for the browser: names with a content hash, and compressed copies.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};

use super::ConsoleProfile;
use crate::workspace::{create_empty_dir, read, remove_dir, write};

/// The only file whose name has no hash.
pub(super) const PAGE: &str = "index.html";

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

/// Budget for what a first visit downloads from the packaged binary: all files as brotli, in bytes.
const SIZE_BUDGET: usize = 1_000_000;

/// Returns the files in `assets` that go into the bundle.
pub(super) fn static_inputs(assets: &Path) -> impl Iterator<Item = PathBuf> {
    ASSETS.iter().map(|name| assets.join(name))
}

/// Fills `bundle` from `assets` and the output of wasm-bindgen. Returns the compressed size in bytes.
pub(super) fn assemble(
    assets: &Path,
    bindings: &Path,
    bundle: &Path,
    profile: ConsoleProfile,
) -> Result<usize> {
    // Renamed at the end, so that an interrupted run leaves no partial bundle.
    let staging = bundle.with_extension("new");
    create_empty_dir(&staging)?;

    let mut size = 0;
    let mut renamed = Vec::new();
    let generated = BINDINGS.map(|name| (bindings, name));
    for (dir, name) in generated
        .into_iter()
        .chain(ASSETS.map(|name| (assets, name)))
    {
        let mut bytes = read(&dir.join(name))?;
        if !name.ends_with(".wasm") && !name.ends_with(".woff2") {
            bytes = replace_references(&bytes, &renamed);
        }

        let new_name = if name == PAGE {
            name.to_owned()
        } else {
            hashed_name(name, &bytes)
        };
        size += store(&staging.join(&new_name), &bytes, profile)?;
        renamed.push((name, new_name));
    }

    ensure!(
        profile == ConsoleProfile::Dev || size <= SIZE_BUDGET,
        "the console exceeds its size budget: {size} bytes as brotli, of {SIZE_BUDGET}"
    );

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
    let hash = Sha256::digest(bytes);
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    format!("{stem}-{hash:.16x}.{extension}")
}

/// Writes a file and its compressed copies. Returns the size of the smallest copy.
fn store(path: &Path, bytes: &[u8], profile: ConsoleProfile) -> Result<usize> {
    let copies = match profile {
        ConsoleProfile::Dev => vec![("gz", gzip(bytes, Compression::fast())?)],
        ConsoleProfile::Dist => vec![
            ("gz", gzip(bytes, Compression::best())?),
            ("br", brotli(bytes)?),
        ],
    };

    write(path, bytes)?;
    let mut smallest = bytes.len();
    for (extension, copy) in copies {
        smallest = smallest.min(copy.len());
        write(&path.with_added_extension(extension), copy)?;
    }

    Ok(smallest)
}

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

fn gzip(bytes: &[u8], level: Compression) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), level);
    encoder.write_all(bytes).context("gzip failed")?;
    encoder.finish().context("gzip failed")
}
