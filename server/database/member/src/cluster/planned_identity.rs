//! Computes a member's identity before its first start, so that its certificate can be issued.

use std::path::Path;

use kvorum_core::MemberId;
use kvorum_core::membership::peer_urls as normalize_urls;
use kvorum_storage::DataDir;

use crate::identity::member_id;
use crate::start_error::{BootstrapError, StartError};

/// Identity that a member will have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedIdentity {
    /// ID of the member.
    pub member_id: MemberId,
    /// Whether the data directory lists no other members.
    pub is_alone: bool,
    /// This member's peer URLs as stored in the data directory.
    pub peer_urls: Vec<String>,
    /// Whether the data directory is already initialized.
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
            is_alone: identity.is_alone(),
            has_run: true,
        });
    }

    let urls = normalize_urls(peer_urls)
        .map_err(|_| BootstrapError::InvalidConfig(format!("invalid peer URLs {peer_urls:?}")))?;
    Ok(PlannedIdentity {
        member_id: member_id(&urls, token),
        peer_urls: Vec::new(),
        is_alone: true,
        has_run: false,
    })
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::TempDir;

    use super::*;

    #[test]
    fn computes_id_before_first_start() {
        let temp = TempDir::new();
        let dir = temp.join("planned");
        let urls = ["http://localhost:2380".to_owned()];
        let planned = planned_identity(&dir, &urls, "etcd-cluster").expect("a new directory");
        assert_eq!(planned.member_id, MemberId(0x8e9e_05c5_2164_694d));
        assert!(planned.is_alone && !planned.has_run);
    }
}
