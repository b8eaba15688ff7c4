//! First data on the disk of a member: its identity and the initial state of the cluster.

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite, RecoveredState};
use kvorum_core::membership::ClusterMembership;
use kvorum_core::raft_node::encode_conf_state;
use kvorum_core::replica::META_CONF_STATE;
use kvorum_core::{Index, Term};
use kvorum_storage::{
    DataDir, MemberOrigin, StateStore, StorageError, StoredIdentity, StoredMember,
};

use crate::cluster::bootstrap::{
    BootstrapError, RemoteMembers, bootstrap_new_member, verify_existing_member,
};
use crate::cluster::identity::member_of;
use crate::options::MemberOptions;
use crate::start_error::StartError;

/// Log position of the initial state. It contains the members, so that members that join later start with a snapshot.
const FIRST: (Index, Term) = (Index(1), Term(1));

/// Returns the identity in the data directory. If that is empty, bootstraps the member.
pub(crate) fn load_or_bootstrap(
    dir: &mut DataDir,
    options: &MemberOptions,
    elders: &dyn RemoteMembers,
) -> Result<StoredIdentity, StartError> {
    if let Some(known) = dir.identity() {
        verify_existing_member(known, options)?;
        return Ok(known.clone());
    }

    let identity = bootstrap_new_member(options, elders)?;
    tracing::info!(
        member_id = format!("{:x}", identity.member_id.0),
        cluster_id = format!("{:x}", identity.cluster_id.0),
        members = identity.members.len(),
        joins = identity.origin == MemberOrigin::Joined,
        "bootstrapped this member"
    );
    dir.set_identity(identity.clone())?;
    Ok(identity)
}

/// Returns the voters from the state store. For a member of a new cluster the initial state is made durable here
/// first; a joining member receives its state from peers.
pub(crate) fn conf_state(
    dir: &mut DataDir,
    state: &StateStore,
    restored: &mut RecoveredState,
) -> Result<Bytes, StartError> {
    let identity = dir.identity().cloned().unwrap_or_default();
    let known = restored.meta.iter().find(|(k, _)| k == META_CONF_STATE);
    if let Some((_, known)) = known {
        let known = known.clone();
        mark_bootstrapped(dir, identity)?;
        return Ok(known);
    }
    if restored.applied != Index(0) {
        return Err(StartError::Recovery(
            "the state store contains no voters: restore it from a backup".into(),
        ));
    }

    match identity.origin {
        MemberOrigin::Joined => Ok(encode_conf_state(&[])),
        MemberOrigin::Bootstrapped if identity.members.len() > 1 => Err(lost(&identity).into()),
        // After a restore or a compaction of the log, replaying that would yield only a part of the data.
        MemberOrigin::Bootstrapped if !identity.members.is_empty() => {
            let file = dir.path().join("state.redb");
            Err(StorageError::corrupt_file(file, "the file was missing or empty").into())
        }
        MemberOrigin::Bootstrapped | MemberOrigin::Bootstrapping => {
            let voters = write_first(state, restored, &identity)?;
            mark_bootstrapped(dir, identity)?;
            Ok(voters)
        }
    }
}

/// Records that the initial state is durable: from now on, an empty state store means lost data.
fn mark_bootstrapped(dir: &mut DataDir, identity: StoredIdentity) -> Result<(), StartError> {
    if identity.origin == MemberOrigin::Bootstrapping {
        dir.set_identity(StoredIdentity {
            origin: MemberOrigin::Bootstrapped,
            ..identity
        })?;
    }
    Ok(())
}

fn lost(identity: &StoredIdentity) -> BootstrapError {
    let own = identity.members.iter().find(|m| m.id == identity.member_id);
    let urls = own.map(|m| m.peer_urls.join(",")).unwrap_or_default();
    BootstrapError::AlreadyStarted(format!(
        "the state of member {id:x} is missing, although it has run: data that it acknowledged is lost, so it must not \
         start under the same id. Move the data directory aside; on a running member: `kvorum member replace {id:x} \
         --name {} --peer-urls {urls}`; then start here with --initial-cluster-state existing",
        kvorum_pki::shell_quote(&identity.name),
        id = identity.member_id.0,
    ))
}

fn write_first(
    state: &StateStore,
    restored: &mut RecoveredState,
    identity: &StoredIdentity,
) -> Result<Bytes, StorageError> {
    let mut founders = identity.members.clone();
    // Directories of older versions contain no members.
    if founders.is_empty() {
        founders.push(StoredMember {
            id: identity.member_id,
            name: identity.name.clone(),
            peer_urls: Vec::new(),
        });
    }

    let mut ids: Vec<u64> = founders.iter().map(|m| m.id.0).collect();
    ids.sort_unstable();
    let voters = encode_conf_state(&ids);
    let mut side = vec![MetadataWrite::MetaPut(
        META_CONF_STATE.into(),
        voters.clone(),
    )];
    side.extend(ClusterMembership::initial(founders.iter().map(member_of)).to_metadata_writes());

    let mark = FlushMetadata {
        applied: FIRST.0,
        term: FIRST.1,
        writes: side,
    };
    state.flush_base(std::iter::empty(), &mark)?;
    (restored.applied, restored.term) = FIRST;

    let rows = mark.writes.into_iter().filter_map(|change| match change {
        MetadataWrite::MetaPut(key, value) => Some((key, value)),
        _ => None,
    });
    restored.meta.extend(rows);
    Ok(voters)
}
