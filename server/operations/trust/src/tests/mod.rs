//! Tests of the certificate lifecycle as a whole, on a simulated clock and without a running member.

mod access_model;
mod ten_years;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use kvorum_test_support::TempDir;

/// Creates a directory in memory if the host offers that to every user, because these tests sync many small files.
fn memory_dir() -> TempDir {
    let tmpfs = Path::new("/dev/shm");
    if fs::metadata(tmpfs).is_ok_and(|metadata| metadata.mode() & 0o002 != 0) {
        TempDir::new_in(tmpfs)
    } else {
        TempDir::new()
    }
}
