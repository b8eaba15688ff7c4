//! The files of a member that cannot run, on a fleet host that waits to rejoin.

use std::path::Path;

use kvorum_core::formation::{Disposal, OldMember};
use kvorum_core::start_decision::FileState;
use kvorum_member::data_loss;
use kvorum_pki::KeyPair;
use kvorum_proto::kvorumpb::JoinAccepted;
use kvorum_storage::data_dir::{Marker, PKI};
use kvorum_storage::{DataDir, DataDirError};

use crate::certificates::managed;
use crate::certificates::pki_dir::PkiDir;
use crate::join::client::{JoinError, install};

/// A locked data directory whose member cannot run.
#[derive(Debug)]
pub struct OldFiles {
    dir: DataDir,
    pub(super) member: OldMember,
}

impl OldFiles {
    /// Locks the directory, and reads what is left of its member.
    ///
    /// # Errors
    /// Fails if the directory is in use or read-only, has another format, or has the data of etcd.
    pub fn open(data_dir: &Path) -> Result<Self, DataDirError> {
        let dir = DataDir::open_without_identity(data_dir)?;
        let (evidence, identity) = DataDir::inspect(data_dir)?;
        let domain = PkiDir::open(&data_dir.join(PKI)).and_then(|files| files.domain());

        let member = OldMember {
            cluster_id: identity.as_ref().map(|identity| identity.cluster_id.0),
            domain: domain.ok().map(|domain| domain.0.to_vec().into()),
            has_data: [evidence.state, evidence.log] != [FileState::Missing; 2],
            is_fenced: evidence.is_fenced,
            was_alone: identity.is_some_and(|identity| identity.is_alone()),
            has_reported_loss: Marker::DataLoss.is_set(data_dir),
        };
        Ok(Self { dir, member })
    }

    /// Sets the files aside, and writes those of the member that the cluster has accepted in their place.
    pub(super) fn make_way(self, accepted: JoinAccepted, key: KeyPair) -> Result<(), JoinError> {
        let data_dir = self.dir.path().to_owned();
        let disposal = self.member.disposal(accepted.cluster_id, &accepted.domain);
        let old = self.dir.set_aside(disposal != Disposal::Bounded);
        let old = old.map_err(DataDirError::from)?;
        tracing::warn!(directory = %old.display(), ?disposal, "moved the files of the earlier member aside");

        managed::inherit(&old.join(PKI), &PkiDir::create(&data_dir.join(PKI))?)?;
        if disposal == Disposal::KeptAsLoss {
            data_loss::report_other_history(&data_dir, &old);
        }
        install(&data_dir, key, accepted).map(drop)
    }
}
