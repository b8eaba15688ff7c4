//! Identity of a member before its first start, for its certificate.

use std::path::Path;

use kvorum_core::MemberId;
use kvorum_core::membership::peer_urls as plain;
use kvorum_storage::DataDir;

use crate::cluster::bootstrap::BootstrapError;
use crate::cluster::identity::member_id;
use crate::start_error::StartError;

/// Identity that a member will have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedIdentity {
    /// Id of the member.
    pub member_id: MemberId,
    /// No other members are listed in its files.
    pub is_alone: bool,
    /// Peer URLs of this member in its files.
    pub peer_urls: Vec<String>,
    /// The member has files already.
    pub has_run: bool,
}

/// Returns the identity of the member in a data directory, which is created if it does not exist.
///
/// # Errors
/// Returns an error if the directory is unusable or the URLs are invalid.
pub fn planned_identity(
    data_dir: &Path,
    peer_urls: &[String],
    token: &str,
) -> Result<PlannedIdentity, StartError> {
    let dir = DataDir::open(data_dir)?;
    if let Some(identity) = dir.identity() {
        let own = identity
            .members
            .iter()
            .find(|known| known.id == identity.member_id);
        return Ok(PlannedIdentity {
            member_id: identity.member_id,
            peer_urls: own.map_or_else(Vec::new, |own| own.peer_urls.clone()),
            is_alone: identity.members.len() <= 1,
            has_run: true,
        });
    }

    let urls = plain(peer_urls).map_err(|_| {
        BootstrapError::InvalidConfig(format!("{peer_urls:?} is no list of peer URLs"))
    })?;
    Ok(PlannedIdentity {
        member_id: member_id(&urls, token),
        peer_urls: Vec::new(),
        is_alone: true,
        has_run: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founder_is_known_before_it_begins() {
        let dir = std::env::temp_dir().join(format!("kvorum-prospect-{}", std::process::id()));
        let urls = ["http://localhost:2380".to_owned()];
        let told = planned_identity(&dir, &urls, "etcd-cluster").expect("a new directory");
        assert_eq!(told.member_id, MemberId(0x8e9e_05c5_2164_694d));
        assert!(told.is_alone && !told.has_run);
        let _ = std::fs::remove_dir_all(&dir);
    }
}
