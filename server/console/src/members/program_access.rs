//! What the program knows about its own process, for the console.

use std::sync::Arc;

use kvorum_console_api::{BackupReport, LogPage, LogRequest, SettingReport};
use tokio::sync::watch;

/// Settings and log of this process.
#[derive(Clone, Debug)]
pub struct ProcessInfo {
    /// All settings in force, without secrets.
    pub settings: watch::Receiver<Arc<[SettingReport]>>,
    /// Returns the newest lines of the log. Must not block.
    pub read_log: fn(&LogRequest) -> LogPage,
    /// State of the backups; `None` while this member saves none.
    pub backups: watch::Receiver<Option<BackupReport>>,
}
