//! The feature level of a stopped member.
//!
//! Opening the state store or the log writes to it. The level is therefore read beforehand, so that a build that does not
//! support it leaves the files as they were.

use kvorum_core::feature_level::{FeatureLevelState, SupportedLevels, Unsupported};

use super::read_tables;
use crate::data_dir::DataDir;

impl DataDir {
    /// Checks that a build with these levels can run on the member's files, without changing them.
    ///
    /// Unreadable files pass, because opening them reports the cause. So does a level that is only in the log: its entry
    /// need not be committed, and stops the member when it is applied.
    ///
    /// # Errors
    /// Returns an error if the state store records a level above `supported`.
    pub fn check_feature_level(&self, supported: SupportedLevels) -> Result<(), Unsupported> {
        let Ok(tables) = read_tables(self.state_disk()) else {
            return Ok(());
        };
        supported.check(FeatureLevelState::from_meta(&tables.meta).level)
    }
}
