//! Offline verification of a data directory: completeness, checksums, and consistency between log and state store.
//!
//! Files are never changed: the log is read without discarding a torn tail, and redb works on an overlay that keeps its
//! writes in
//! memory. The report contains all defects, not only the first. `Scrubber` performs the same checks in small steps
//! while a member runs.

mod feature_level;
mod log;
mod overlay;
mod scrub;
mod state;

#[cfg(test)]
mod tests;

use std::fmt;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_core::backend::RecoveredState;

pub use log::{LogSummary, read_entries};
pub use scrub::{ScrubStats, ScrubStep, Scrubber};
pub use state::{StateSummary, read_tables};

use crate::data_dir::{DataDirError, IDENTITY, LOCK, LOG, StoredIdentity, acquire_lock};
use crate::disk::{Disk, RealDisk};
use crate::error::StorageError;

/// Result of the verification of a data directory.
#[derive(Clone, Debug, Default)]
pub struct VerifyReport {
    pub identity: Option<StoredIdentity>,
    /// Summary of the Raft log, if it could be read completely.
    pub log: Option<LogSummary>,
    /// Summary of the state store, if it could be read completely.
    pub state: Option<StateSummary>,
    /// Defects, each with the file, the position if known, and the recommended action.
    pub findings: Vec<StorageError>,
}

impl VerifyReport {
    /// Returns `true` if no defects were found and a member can start.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.findings.is_empty()
    }
}

impl fmt::Display for VerifyReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(identity) = &self.identity {
            writeln!(
                f,
                "member {:016x} ({}) of cluster {:016x}",
                identity.member_id.0, identity.name, identity.cluster_id.0
            )?;
        }

        if let Some(log) = &self.log {
            writeln!(f, "{log}")?;
        }

        if let Some(state) = &self.state {
            writeln!(f, "{state}")?;
        }

        for finding in &self.findings {
            writeln!(f, "CORRUPT: {finding}")?;
        }
        let count = self.findings.len();
        match count {
            0 => writeln!(f, "no corruption found"),
            _ => writeln!(f, "{count} findings"),
        }
    }
}

/// Verifies the data directory of a stopped member.
///
/// # Errors
/// Returns an error if the path is not a directory or cannot be read, or if a member is running on it.
pub fn verify(dir: &Path) -> Result<VerifyReport, DataDirError> {
    if !dir.is_dir() {
        return Err(DataDirError::NotADirectory(dir.to_path_buf()));
    }

    let _lock = lock(dir)?;
    let disk = RealDisk::new(dir);
    let mut report = verify_disks(
        Arc::new(RealDisk::new(dir)),
        Arc::new(RealDisk::new(dir.join(LOG))),
    );
    match StoredIdentity::load(&disk, IDENTITY) {
        Ok(Some(identity)) => report.identity = Some(identity),
        Ok(None) => report.findings.push(StorageError::corrupt_file(
            disk.path(IDENTITY),
            "the file is missing, so the identity of the member is unknown",
        )),
        Err(error) => report.findings.push(error),
    }

    Ok(report)
}

/// Verifies the state store and the log of one member.
#[must_use]
pub fn verify_disks(state: Arc<dyn Disk>, log: Arc<dyn Disk>) -> VerifyReport {
    let mut report = VerifyReport::default();
    let mut tables = None;
    match state::read(state) {
        Ok(Some((summary, restored, mut findings))) => {
            report.findings.append(&mut findings);
            report.state = Some(summary);
            tables = Some((restored, summary));
        }
        Ok(None) => {}
        Err(error) => report.findings.push(error),
    }

    let expected = tables
        .as_ref()
        .map(
            |(restored, summary): &(RecoveredState, StateSummary)| log::ExpectedLogRange {
                applied: restored.applied.0,
                base: summary.base.map(|(index, term)| (index.0, term.0)),
            },
        );
    report.log = log::read(&*log, expected, &mut report.findings);
    report
}

/// Locks the data directory without changing the lock file. Fails if a member is running, as its files would change
/// during the verification.
fn lock(dir: &Path) -> Result<Option<File>, DataDirError> {
    let path = dir.join(LOCK);
    let mut file = match File::open(&path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(StorageError::io(&path, "open", e).into()),
    };
    acquire_lock(&mut file, dir)?;
    Ok(Some(file))
}
