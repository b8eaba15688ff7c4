//! Disk space that files use.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Returns the disk space allocated to a file, or to the files below a directory, in bytes. Missing files count as 0.
#[must_use]
pub fn allocated_bytes(path: &Path) -> u64 {
    let used = |metadata: fs::Metadata| metadata.blocks() * 512;
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .filter_map(|entry| {
                let metadata = entry.metadata().ok()?;
                Some(if metadata.is_dir() {
                    allocated_bytes(&entry.path())
                } else {
                    used(metadata)
                })
            })
            .sum(),
        Err(_) => fs::metadata(path).map(used).unwrap_or(0),
    }
}
