//! The revision at which a restored or recovered cluster continues.
//!
//! A watcher that has seen a higher one would wait for it, and silently miss all changes until then. The chosen state alone does
//! not tell what clients have seen, because an earlier restore may have raised the revision since.

use std::path::Path;
use std::sync::Arc;

use kvorum_core::state_machine::restored_compact_revision;
use kvorum_storage::RealDisk;
use kvorum_storage::data_dir::{STATE, replaced_directories};
use kvorum_storage::verify::read_tables;

use super::{OfflineError, rejected};

/// Returns the revision that is `bump` above `known`, and above the earlier files of the member in `data_dir`.
pub(crate) fn bump_above(known: i64, data_dir: &Path, bump: i64) -> Result<i64, OfflineError> {
    let dirs = replaced_directories(data_dir);
    let earlier = dirs.iter().filter_map(|dir| compact_revision(dir));

    earlier
        .fold(known, i64::max)
        .checked_add(bump)
        // Leave headroom for future revisions.
        .filter(|revision| *revision <= i64::MAX / 2)
        .ok_or_else(|| rejected("--bump-revision: too large for this data"))
}

/// Returns the compact revision of readable files. Every bump compacts, and the next one covers the writes after it.
fn compact_revision(dir: &Path) -> Option<i64> {
    if !dir.join(STATE).exists() {
        return None;
    }

    let tables = read_tables(Arc::new(RealDisk::new(dir))).ok()?;
    restored_compact_revision(&tables)
}
