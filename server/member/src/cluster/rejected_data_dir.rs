//! Marker for a data directory that peers have rejected because it lost acknowledged entries.
//!
//! The rejection must be persisted: the leader forgets this member's log position at the next election, but the entries
//! stay lost.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use kvorum_pki::shell_quote;

use crate::options::MemberOptions;
use crate::start_error::StartError;

/// File that stores the reason.
const MARKER_FILE: &str = "rejected";

/// Appends recovery instructions to the reason.
pub(crate) fn advice(id: u64, options: &MemberOptions, reason: &str) -> String {
    format!(
        "{reason}. This member must not continue under the same ID. Keep this directory: it may hold the only copy of \
         some writes. If the original directory of this member exists, put it back. Otherwise check that the other \
         members have your data, run `kvorum member replace {id:x} --name {} --peer-urls {}` on one of them, move this \
         directory aside, and start with --initial-cluster-state existing",
        shell_quote(&options.name),
        shell_quote(&options.peer_urls.join(","))
    )
}

/// Stores the rejection in the data directory.
pub(crate) fn mark_rejected(dir: &Path, reason: &str) {
    let write = || -> io::Result<()> {
        let mut file = File::create(dir.join(MARKER_FILE))?;
        file.write_all(reason.as_bytes())?;
        file.sync_all()?;
        File::open(dir)?.sync_all()
    };
    if let Err(error) = write() {
        tracing::error!(%error, "failed to persist the data directory rejection");
    }
}

/// Fails if peers have previously rejected this data directory.
pub(crate) fn check_not_rejected(dir: &Path) -> Result<(), StartError> {
    match fs::read_to_string(dir.join(MARKER_FILE)) {
        Ok(reason) => Err(StartError::Recovery(reason)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(StartError::Recovery(format!(
            "{}: {e}",
            dir.join(MARKER_FILE).display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_is_persisted() {
        let dir = std::env::temp_dir().join(format!("kvorum-refused-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a directory");
        assert!(check_not_rejected(&dir).is_ok());
        mark_rejected(&dir, "an older copy");
        let error = check_not_rejected(&dir).expect_err("rejected");
        assert_eq!(error.to_string(), "an older copy");
        fs::remove_dir_all(&dir).expect("removes");
    }
}
