//! The files of a member that cannot run, on a declared host that waits for its readmission.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_core::ca::CaState;
use kvorum_core::formation::{Disposal, OldMember, ReadmissionCause};
use kvorum_core::membership::ClusterMembership;
use kvorum_core::start_decision::FileState;
use kvorum_member::data_loss;
use kvorum_peer::FormationOptions;
use kvorum_pki::KeyPair;
use kvorum_proto::kvorumpb::JoinAccepted;
use kvorum_storage::data_dir::{Marker, PKI};
use kvorum_storage::verify::read_tables;
use kvorum_storage::{DataDir, DataDirError};

use crate::certificates::managed;
use crate::certificates::pki_dir::PkiDir;
use crate::join::client::{JoinError, install};

/// A locked data directory whose member cannot run.
#[derive(Debug)]
pub struct OldFiles {
    dir: DataDir,
    formation: Arc<FormationOptions>,
    pub(super) member: OldMember,
}

impl OldFiles {
    /// Locks the directory, and reads what is left of its member.
    ///
    /// # Errors
    /// Fails if the directory is in use or read-only, has another format, or has the data of etcd.
    pub fn open(
        data_dir: &Path,
        cause: ReadmissionCause,
        formation: Arc<FormationOptions>,
    ) -> Result<Self, DataDirError> {
        let dir = DataDir::open_without_identity(data_dir)?;
        let (evidence, identity) = DataDir::inspect(data_dir)?;
        let domain = PkiDir::open(&data_dir.join(PKI)).and_then(|files| files.domain());

        let member = OldMember {
            cause,
            last_index: dir.last_log_index(),
            is_from_other_site: false,
            cluster_id: identity.as_ref().map(|identity| identity.cluster_id.0),
            domain: domain.ok().map(|domain| domain.0.to_vec().into()),
            has_data: [evidence.state, evidence.log] != [FileState::Missing; 2],
            is_fenced: evidence.is_fenced,
            was_alone: identity.is_some_and(|identity| identity.is_alone()),
            has_reported_loss: Marker::DataLoss.is_set(data_dir),
        };
        Ok(Self {
            dir,
            formation,
            member,
        })
    }

    /// Sets the files aside, and writes those of the member that the cluster has accepted in their place.
    pub(super) fn make_way(self, accepted: JoinAccepted, key: KeyPair) -> Result<(), JoinError> {
        let data_dir = self.dir.path().to_owned();
        let mut member = self.member;
        // This opens the state store, so it waits until the result matters.
        if member.domain.as_ref() != Some(&accepted.domain) {
            member.is_from_other_site = is_from_other_site(&self.dir, &self.formation);
        }

        let disposal = member.disposal(&accepted);
        let old = self
            .dir
            .set_aside(disposal != Disposal::Bounded)
            .map_err(DataDirError::from)?;
        tracing::warn!(directory = %old.display(), ?disposal, "moved the files of the earlier member aside");
        if let Disposal::KeptAsLoss(loss) = disposal {
            data_loss::report_kept_writes(&data_dir, &old, loss);
        }

        managed::inherit_managed(&old, &data_dir)?;
        install(&data_dir, key, accepted).map(drop)
    }
}

/// Returns `true` if the member's cluster had neither an address nor the secret of this host's declaration. One difference proves nothing,
/// because a site can be renumbered or get a new secret while its volumes are missing.
fn is_from_other_site(dir: &DataDir, formation: &FormationOptions) -> bool {
    // The last flush usually precedes this boot. The identity file does not: the only member of a cluster commits its new
    // address before it notices the other hosts.
    let Ok(tables) = read_tables(dir.state_disk()) else {
        return false;
    };
    let mut members = ClusterMembership::default();
    let mut ca_state = CaState::default();
    for (key, row) in &tables.meta {
        members.restore(key, row);
        if ca_state.try_restore(key, row).is_err() {
            return false;
        }
    }

    let urls: Vec<_> = members
        .iter()
        .flat_map(|member| &member.peer_urls)
        .collect();
    let has_listed_address = formation
        .hosts
        .iter()
        .any(|host| urls.contains(&&host.peer_url()));
    !urls.is_empty()
        && !has_listed_address
        && formation
            .secret_id()
            .is_some_and(|id| !ca_state.knows_secret(&id))
}

/// Makes the files in `source`, a directory below `replaced/` in `data_dir`, the member of this host again. Returns the
/// directory to which the current member was moved, if there was one.
///
/// # Errors
/// Fails if a member is running, `source` has no member, or a file cannot be moved.
pub fn reinstate(data_dir: &Path, source: &Path) -> Result<Option<PathBuf>, JoinError> {
    let dir = DataDir::open_without_identity(data_dir)?;
    let displaced = dir.reinstate(source)?;

    // The displaced member may have given applications keys that the reinstated one does not know.
    if let Some(displaced) = &displaced {
        managed::inherit_managed(displaced, data_dir)?;
    }
    Ok(displaced)
}
