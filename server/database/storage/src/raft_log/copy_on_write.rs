//! Replaces log files that are copy-on-write, as on Btrfs those of an earlier release, or those copied from another disk.
//!
//! A full disk rejects even a write into such a file's own blocks, and a failed write to the log stops the member. Only an
//! empty file can be exempted, so each is replaced by a copy.

use std::io;

use super::recovery::SegmentListing;
use super::{segment, sync_marker};
use crate::disk::{Disk, OpenMode};
use crate::error::StorageError;

const CHUNK_BYTES: u64 = 1 << 20;

/// Replaces the segments and the sync marker where necessary. Opening the log then syncs the directory.
///
/// Only the member may call this, because the copies belong to the caller. An offline command may run as another user.
///
/// A file that cannot be copied, as on a full disk, stays as it is until the next start.
pub(crate) fn replace_files(disk: &dyn Disk) -> Result<(), StorageError> {
    let listing = SegmentListing::read(disk)?;

    // The next start removes a file with this name.
    let temporary = segment::new_name(listing.next_id);

    // The files that are written next come first.
    let segments = listing.segments.iter().rev().copied().map(segment::name);
    for name in std::iter::once(sync_marker::FILE.to_owned()).chain(segments) {
        if replace_file(disk, &name, &temporary).is_err() {
            let _ = disk.remove(&temporary);
        }
    }
    Ok(())
}

fn replace_file(disk: &dyn Disk, name: &str, temporary: &str) -> io::Result<()> {
    let original = disk.open(name, OpenMode::Existing);
    let Some(original) = original.ok().filter(|file| file.is_copy_on_write()) else {
        return Ok(());
    };

    let copy = disk.open(temporary, OpenMode::New)?;
    let len = original.len()?;
    let mut offset = 0;
    while offset < len {
        let bytes = CHUNK_BYTES.min(len - offset);
        let mut chunk = vec![0; usize::try_from(bytes).expect("a chunk is small")];
        original.read_at(offset, &mut chunk)?;
        copy.write_at(offset, &chunk)?;
        offset += bytes;
    }

    copy.sync()?;
    disk.rename(temporary, name)
}
