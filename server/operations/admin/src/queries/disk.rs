//! The space on this member's disk.

use std::path::Path;
use std::{fs, io};

use kvorum_admin_api::{DiskReport, Forecast};
use kvorum_host::allocated_bytes;
use kvorum_member::MemberHandle;
use kvorum_storage::data_dir::{LOG, STATE, is_own_entry};

/// Measures the file system of the data directory. Fails if it does not report its size.
pub(crate) fn report(handle: &MemberHandle, forecast: Forecast) -> io::Result<DiskReport> {
    let dir = &handle.options().data_dir;
    let status = handle.status();
    let space = handle.space_status();
    let bytes = |size: i64| size.max(0).unsigned_abs();

    // Some virtual file systems report no blocks. The API has a size of 0 for those.
    let fs = rustix::fs::statvfs(dir.as_path())?;
    Ok(DiskReport {
        data_dir: dir.display().to_string(),
        disk_size_bytes: fs.f_blocks * fs.f_frsize,
        disk_free_bytes: fs.f_bavail.min(fs.f_blocks) * fs.f_frsize,
        disk_used_bytes: fs.f_blocks.saturating_sub(fs.f_bfree) * fs.f_frsize,
        data_dir_bytes: own_bytes(dir)?,
        log_bytes: allocated_bytes(&dir.join(LOG)),
        state_bytes: allocated_bytes(&dir.join(STATE)),
        db_size: bytes(status.db_size),
        db_size_in_use: bytes(status.db_size_in_use),
        quota_bytes: if status.quota == i64::MAX {
            0
        } else {
            bytes(status.quota)
        },
        is_full: space.is_disk_full,
        is_low: space.is_disk_low,
        is_compacting: space.is_compacting,
        has_alarm: space.has_alarm,
        is_growth_unknown: true,
        forecast: Some(forecast),
    })
}

/// Returns the space of the entries that kvorum has created in its data directory, in bytes.
fn own_bytes(dir: &Path) -> io::Result<u64> {
    let entries = fs::read_dir(dir)?.flatten();
    let own = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_own_entry));
    Ok(own.map(|entry| allocated_bytes(&entry.path())).sum())
}
