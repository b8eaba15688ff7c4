//! Initial on-disk data of a member: its identity and the cluster's initial state.

use kvorum_core::backend::{FlushMetadata, MetadataWrite};
use kvorum_core::formation::HostList;
use kvorum_core::membership::ClusterMembership;
use kvorum_core::raft_node::encode_conf_state;
use kvorum_core::replica::META_CONF_STATE;
use kvorum_core::{Index, Term};
use kvorum_storage::{DataDir, MemberOrigin, StateStore, StorageError, StoredIdentity};

use crate::cluster::bootstrap::{RemoteMembers, bootstrap_new_member};
use crate::identity::member_of;
use crate::options::MemberOptions;
use crate::start_error::StartError;

/// Log position of the initial state. That state holds the member list and is not in the log, so members that join
/// later start from a snapshot.
const INITIAL_POSITION: (Index, Term) = (Index(1), Term(1));

/// Obtains the identity of a new member, and stores it in its empty directory.
pub(crate) fn bootstrap(
    dir: &mut DataDir,
    options: &MemberOptions,
    remote: &dyn RemoteMembers,
) -> Result<(), StartError> {
    let identity = bootstrap_new_member(options, remote)?;
    tracing::info!(
        name = identity.name,
        member_id = %identity.member_id,
        cluster_id = %identity.cluster_id,
        members = identity.members.len(),
        joins = identity.origin == MemberOrigin::Joined,
        "bootstrapped this member"
    );
    Ok(dir.set_identity(identity)?)
}

/// Records that the initial state is durable: from now on, an empty state store means lost data. Returns the identity.
pub(crate) fn mark_bootstrapped(dir: &mut DataDir) -> Result<StoredIdentity, StartError> {
    let mut identity = dir
        .identity()
        .expect("a member runs only on a directory with an identity")
        .clone();
    if identity.origin == MemberOrigin::Bootstrapping {
        identity.origin = MemberOrigin::Bootstrapped;
        dir.set_identity(identity.clone())?;
    }
    Ok(identity)
}

/// Writes the first state of a new cluster, which consists of its member list.
pub(crate) fn write(
    dir: &DataDir,
    state: &StateStore,
    options: &MemberOptions,
) -> Result<(), StorageError> {
    let members = dir.identity().map_or(&[][..], |stored| &stored.members);
    let mut ids: Vec<u64> = members.iter().map(|m| m.id.0).collect();
    ids.sort_unstable();
    let voters = encode_conf_state(&ids);
    let mut writes = vec![MetadataWrite::MetaPut(META_CONF_STATE.into(), voters)];
    let founders = options
        .declared_hosts
        .as_ref()
        .map_or(1, HostList::majority);
    let members = ClusterMembership::initial(members.iter().map(member_of)).with_founders(founders);
    writes.extend(members.to_metadata_writes());

    let metadata = FlushMetadata {
        applied: INITIAL_POSITION.0,
        term: INITIAL_POSITION.1,
        writes,
    };
    state.flush_base(std::iter::empty(), &metadata)?;
    Ok(())
}
