//! Tells a disk that is not mounted from a new one.
//!
//! A bare mount point looks like an empty disk. **Once the cluster has used its folder in a target, no member creates that folder
//! again.**

use std::fs;
use std::path::PathBuf;

use kvorum_member::MemberHandle;

use super::records::inventory_of;
use crate::backup_target::{S3, TargetError};

/// A folder in a directory target that must exist.
pub(super) struct UsedFolder(PathBuf);

impl UsedFolder {
    /// Returns `None` for a bucket, and until the cluster has used this target.
    pub(super) fn find(handle: &MemberHandle, target: &str) -> Option<Self> {
        let inventory = inventory_of(handle, target).filter(|_| !target.starts_with(S3))?;
        std::path::absolute(inventory.folder).ok().map(Self)
    }

    /// Fails if this host cannot find the folder. Blocks.
    pub(super) fn check(&self) -> Result<(), TargetError> {
        let found = fs::metadata(&self.0).map(drop);
        found.map_err(|cause| TargetError::lost_folder(&self.0, cause))
    }
}
