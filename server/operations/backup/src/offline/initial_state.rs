//! Initial metadata of a new cluster: members, voters and removed IDs.

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_core::backend::MetadataWrite;
use kvorum_core::membership::ClusterMembership;
use kvorum_core::replica::META_CONF_STATE;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::ConfState;
use prost::Message as _;

/// Returns the metadata writes for a cluster that consists of `members` and permanently excludes the `removed` IDs.
#[must_use]
pub fn initial_metadata(members: &[pb::Member], removed: &[MemberId]) -> Vec<MetadataWrite> {
    let mut table = ClusterMembership::initial(members.iter().cloned());
    for id in removed {
        table.restore(&format!("removed/{:016x}", id.0), &Bytes::new());
    }

    let conf_state = conf_state(&table).encode_to_vec().into();
    let mut writes = table.to_metadata_writes();
    writes.push(MetadataWrite::MetaPut(META_CONF_STATE.into(), conf_state));
    writes
}

/// Returns the Raft configuration of a member list.
pub(crate) fn conf_state(members: &ClusterMembership) -> ConfState {
    ConfState {
        voters: members.voters().map(|member| member.id).collect(),
        learners: members.learners().map(|member| member.id).collect(),
        ..ConfState::default()
    }
}
