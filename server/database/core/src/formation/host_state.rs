//! What one declared host learns of another.

use kvorum_proto::kvorumpb::{EmptyHost, MemberHost};

/// Result of querying another host.
#[derive(Clone, Debug, PartialEq)]
pub enum HostState {
    /// It has not responded, for this reason. It may have data.
    Unknown(String),
    /// It has another bootstrap secret, so it tells nothing. It may have data.
    OtherSecret,
    /// It runs no member.
    Empty(EmptyHost),
    /// It runs a member.
    Member(MemberHost),
}

impl HostState {
    /// Returns its member, if it runs one.
    #[must_use]
    pub const fn member(&self) -> Option<&MemberHost> {
        match self {
            Self::Member(member) => Some(member),
            _ => None,
        }
    }

    /// Returns its member, if that serves clients.
    pub(super) const fn serving(&self) -> Option<&MemberHost> {
        match self {
            Self::Member(member) if member.is_serving => Some(member),
            _ => None,
        }
    }
}

/// Returns `true` if two members belong to one cluster. Sites with the same list have the same ID, but not the same CA.
pub(super) fn is_same_cluster(first: &MemberHost, second: &MemberHost) -> bool {
    (first.cluster_id, &first.domain) == (second.cluster_id, &second.domain)
}
