//! Disk space that files use.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Returns the disk space allocated to a file, or to the files in a directory, in bytes. Missing files count as 0.
#[must_use]
pub fn allocated_bytes(path: &Path) -> u64 {
    let used = |metadata: fs::Metadata| metadata.blocks() * 512;
    match fs::read_dir(path) {
        Ok(entries) => entries
            .filter_map(|entry| Some(used(entry.ok()?.metadata().ok()?)))
            .sum(),
        Err(_) => fs::metadata(path).map(used).unwrap_or(0),
    }
}
