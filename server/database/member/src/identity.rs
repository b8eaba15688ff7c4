//! Member and cluster IDs. (etcd: server/etcdserver/api/membership/member.go)

use kvorum_core::{ClusterId, MemberId};
use kvorum_proto::etcdserverpb as pb;
use kvorum_storage::StoredMember;
use sha1::{Digest, Sha1};

/// Identity of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    /// ID of the cluster.
    pub cluster_id: ClusterId,
    /// ID of the member.
    pub member_id: MemberId,
    /// Configured name.
    pub name: String,
}

/// Returns the first eight bytes of a digest as a big-endian number.
pub fn u64_prefix(digest: &[u8]) -> u64 {
    digest
        .iter()
        .take(8)
        .fold(0, |id, byte| id << 8 | u64::from(*byte))
}

/// Returns the ID of a member of a new cluster, derived from its peer URLs and the cluster token.
pub fn member_id(peer_urls: &[String], token: &str) -> MemberId {
    let mut urls = peer_urls.to_vec();
    urls.sort();
    let mut hash = Sha1::new();
    urls.iter().for_each(|u| hash.update(u));
    hash.update(token);
    MemberId(u64_prefix(&hash.finalize()))
}

/// Derives the ID of a member added to a running cluster. `nonce` must differ from that of any earlier addition with
/// these URLs, because IDs are never reused. (etcd uses the time in seconds, so it cannot re-add a member within the
/// second of its removal.)
pub(crate) fn added_member_id(peer_urls: &[String], nonce: u128) -> MemberId {
    member_id(peer_urls, &nonce.to_string())
}

/// Derives a cluster's ID from its initial members.
pub fn cluster_id(members: &[MemberId]) -> ClusterId {
    let mut ids: Vec<u64> = members.iter().map(|m| m.0).collect();
    ids.sort_unstable();
    let mut hash = Sha1::new();
    ids.iter().for_each(|id| hash.update(id.to_be_bytes()));
    ClusterId(u64_prefix(&hash.finalize()))
}

/// Converts a member to its on-disk form.
pub fn known_member(member: &pb::Member) -> StoredMember {
    StoredMember {
        id: MemberId(member.id),
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
    }
}

/// Converts a member from its on-disk form.
pub(crate) fn member_of(stored: &StoredMember) -> pb::Member {
    pb::Member {
        id: stored.id.0,
        name: stored.name.clone(),
        peer_urls: stored.peer_urls.clone(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_match_etcd() {
        // A default `etcd` process reports these two.
        let id = member_id(&["http://localhost:2380".into()], "etcd-cluster");
        assert_eq!(format!("{id:x}", id = id.0), "8e9e05c52164694d");
        assert_eq!(format!("{:x}", cluster_id(&[id]).0), "cdf818194e3a8c32");
    }
}
