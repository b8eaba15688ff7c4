//! The files of a development build. They are read from the repository at the first request instead of being embedded,
//! so that an edit of the console or the manual needs a restart of the server, but no new build of it and its tests.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use sha2::{Digest as _, Sha256};

use super::{Asset, PAGE, manual};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The bundle that `cargo xtask` has built, or a page that explains how to build it.
pub(super) static ASSETS: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    let bundle = Path::new(REPOSITORY).join("target/bundles/console");
    let entries = fs::read_dir(&bundle).ok();
    let Some(entries) = entries.filter(|_| bundle.join(PAGE).exists()) else {
        let placeholder = include_bytes!("placeholder.html");
        return vec![asset(PAGE.to_owned(), placeholder.into(), None)];
    };

    let read = |name: String| {
        // Only the originals have a compressed copy.
        let gzip = fs::read(bundle.join(format!("{name}.gz"))).ok()?;
        let plain = fs::read(bundle.join(&name)).ok()?;
        Some(asset(name, plain, Some(gzip)))
    };
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.filter_map(read).collect()
});

pub(super) static MANUAL: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    let files = manual::files(&Path::new(REPOSITORY).join("assets"));
    let files = files.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to read the manual from the repository");
        Vec::new()
    });

    let assets = files.into_iter();
    assets
        .map(|(name, plain)| asset(name, plain, None))
        .collect()
});

/// Leaks its arguments, which are then as permanent as embedded files.
fn asset(name: String, plain: Vec<u8>, gzip: Option<Vec<u8>>) -> Asset {
    Asset {
        name: name.leak(),
        etag: format!("\"{:.16x}\"", Sha256::digest(&plain)).leak(),
        plain: plain.leak(),
        brotli: None,
        gzip: gzip.map(|bytes| &*bytes.leak()),
    }
}
