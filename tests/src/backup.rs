//! Keys for members that take backups.

use std::path::PathBuf;

use crate::cli::{Host, output, succeeded};
use crate::process::TestDir;

/// A recovery key, and the members' part of it.
#[derive(Clone, Debug)]
pub struct BackupKeys {
    pub recovery_key: PathBuf,
    members_part: PathBuf,
}

impl BackupKeys {
    /// Generates the keys in `dir`, as for an unattended setup.
    pub fn new(dir: &TestDir) -> Self {
        let [recovery_key, members_part] =
            ["recovery.key", "backup.key"].map(|name| dir.path().join(name));
        let keys = Self {
            recovery_key,
            members_part,
        };

        let setup = [
            "backup",
            "setup",
            &keys.recovery_flag(),
            &keys.member_flag(),
        ];
        succeeded(&output(&mut Host::LOCAL.kvorum(&setup))).expect("generates the keys");
        keys
    }

    /// Returns the flag for a member.
    pub fn member_flag(&self) -> String {
        format!("--backup-key-file={}", self.members_part.display())
    }

    /// Returns the flag for `kvorum restore`.
    pub fn recovery_flag(&self) -> String {
        format!("--recovery-key={}", self.recovery_key.display())
    }
}
