//! Decides whether a start with invalid settings exits, or waits for valid ones.
//!
//! `systemctl start` must fail, so that its user sees the mistake. But a secret or a corrected file may arrive later, with no one
//! to start the service again. The first start therefore exits and leaves a marker, and systemd's automatic restart waits.

use std::path::PathBuf;
use std::{env, fs};

/// Set by the packaged unit, to a path that outlasts a restart of the service, but not a stop.
const MARKER_VARIABLE: &str = "_KVORUM_INVALID_START_FILE";

/// What the previous start of the service has left.
pub(crate) struct InvalidStart {
    marker: Option<PathBuf>,
    has_exited: bool,
}

impl InvalidStart {
    /// Takes the marker of the previous start.
    pub(crate) fn of_service() -> Self {
        let marker = env::var_os(MARKER_VARIABLE).map(PathBuf::from);
        let has_exited = marker
            .as_ref()
            .is_some_and(|path| fs::remove_file(path).is_ok());
        Self { marker, has_exited }
    }

    /// Returns `false` if the previous start has exited for its settings. Otherwise leaves the marker for the next one.
    pub(crate) fn must_exit(&self) -> bool {
        if let Some(marker) = self.marker.as_ref().filter(|_| !self.has_exited) {
            // Without the marker, systemd keeps restarting the service, which also ends once the settings are valid.
            let _ = fs::write(marker, "");
        }
        !self.has_exited
    }
}
