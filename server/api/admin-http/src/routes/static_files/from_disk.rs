//! The files of a development build. They are read from the repository instead of being embedded, so that an edit of
//! the console or the manual needs no new build of the server and its tests.
//!
//! The manual is read at the first request. The console is read whenever it has changed, because `cargo xtask run` starts
//! the server while it still builds the console.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::SystemTime;

use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::{Asset, PAGE, manual};

/// Returns a path in the repository. It has no `..`, because the development image lacks this crate's directory.
fn repository(path: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3);
    root.expect("this crate is in server/api").join(path)
}

/// Stands in for the console, and reloads itself until that is built.
static PENDING: LazyLock<[Asset; 2]> = LazyLock::new(|| {
    let page = include_bytes!("pending.html");
    let script = include_bytes!("pending.js");
    [
        asset(PAGE.to_owned(), page.into(), None),
        asset("pending.js".to_owned(), script.into(), None),
    ]
});

/// Returns the bundle that `cargo xtask` has built, or a page that waits for it.
pub(super) fn console_files() -> &'static [Asset] {
    static BUNDLE: Bundle = Bundle::new();
    BUNDLE.files(&repository("target/bundles/console"))
}

/// The files that were last read, with the modification time of their page.
struct Bundle(Mutex<Option<(SystemTime, &'static [Asset])>>);

impl Bundle {
    const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the files in `dir`. The bundler replaces the whole directory, so the page's time stands for all of them.
    fn files(&self, dir: &Path) -> &'static [Asset] {
        let modified = fs::metadata(dir.join(PAGE)).and_then(|page| page.modified());
        let Ok(modified) = modified else {
            return &*PENDING;
        };

        let mut cached = self.0.lock();
        if let Some((_, files)) = cached.filter(|(time, _)| *time == modified) {
            return files;
        }

        let Ok(entries) = fs::read_dir(dir) else {
            return &*PENDING;
        };
        let read = |name: String| {
            // Only the originals have a compressed copy.
            let gzip = fs::read(dir.join(format!("{name}.gz"))).ok()?;
            let plain = fs::read(dir.join(&name)).ok()?;
            Some(asset(name, plain, Some(gzip)))
        };
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let files = &*names.filter_map(read).collect::<Vec<_>>().leak();

        *cached = Some((modified, files));
        files
    }
}

pub(super) static MANUAL: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    let files = manual::files(&repository("assets")).unwrap_or_else(|error| {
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
        etag: format!("\"{:.16}\"", HEXLOWER.encode(&Sha256::digest(&plain))).leak(),
        plain: plain.leak(),
        brotli: None,
        gzip: gzip.map(|bytes| &*bytes.leak()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::{Duration, UNIX_EPOCH};

    use kvorum_tests::process::TestDir;

    use super::*;

    #[test]
    fn serves_each_bundle_that_is_built_while_the_server_runs() {
        let dir = TestDir::new("console-bundle");
        let bundle = Bundle::new();
        let page = || {
            let mut files = bundle.files(dir.path()).iter();
            files.find(|file| file.name == PAGE).expect("a page").plain
        };
        assert_eq!(page(), include_bytes!("pending.html"));

        for (second, text) in [(1, "first"), (2, "second")] {
            let path = dir.path().join(PAGE);
            fs::write(path.with_added_extension("gz"), "").expect("write");
            fs::write(&path, text).expect("write");
            let time = UNIX_EPOCH + Duration::from_secs(second);
            let dated = File::open(path).and_then(|file| file.set_modified(time));
            dated.expect("set the time");

            assert_eq!(page(), text.as_bytes());
        }
    }
}
