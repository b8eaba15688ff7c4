//! What to restore, and where.

use std::path::PathBuf;

use kvorum_pki::recovery_key::RecoveryKey;

use super::access_control::RestoredAccess;
use super::initial_cluster::InitialCluster;
use crate::offline::{OfflineError, bump_above};

/// Options of a restore.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// Snapshot file.
    pub file: PathBuf,
    /// Data directory of the member; empty or missing.
    pub data_dir: PathBuf,
    /// Name of the member to restore.
    pub name: String,
    /// All members of the new cluster.
    pub initial_cluster: InitialCluster,
    /// Peer URLs of this member.
    pub peer_urls: Vec<String>,
    /// Cluster token, from which the IDs are derived.
    pub token: String,
    /// Skip the SHA-256 check, for a file that was copied from a data directory.
    pub skip_hash_check: bool,
    /// Amount added to the highest known revision. If nonzero, all earlier history is marked as compacted.
    pub bump_revision: i64,
    /// `pki` directory of any member of the old cluster, to keep its CA. With `site`, its access decides instead.
    pub pki_dir: Option<PathBuf>,
    /// Set to continue the old site, with its settings and its backup folder.
    pub site: Option<SiteOptions>,
}

impl RestoreOptions {
    pub(super) fn recovery_key(&self) -> Option<&RecoveryKey> {
        self.site.as_ref()?.recovery_key.as_ref()
    }

    /// Returns the first revision of a cluster whose data is at `revision`, or `None` if it keeps that one.
    pub(super) fn bumped_revision(&self, revision: i64) -> Result<Option<i64>, OfflineError> {
        if self.bump_revision <= 0 {
            return Ok(None);
        }

        let site = self.site.as_ref();
        let known = revision.max(site.map_or(0, |site| site.access.saved_revision));
        bump_above(known, &self.data_dir, self.bump_revision).map(Some)
    }
}

/// How a restored cluster continues its site.
#[derive(Clone, Debug)]
pub struct SiteOptions {
    /// Opens the CA and the stored secrets.
    pub recovery_key: Option<RecoveryKey>,
    /// The users, the CA and the settings.
    pub access: RestoredAccess,
    /// Pause backups, retention and notifications, because the original may still be running.
    pub is_drill: bool,
    /// Number of voters that the cluster must reach before it serves clients. With a majority of the declared hosts, at most
    /// one of several restores becomes writable.
    pub founders: u8,
}
