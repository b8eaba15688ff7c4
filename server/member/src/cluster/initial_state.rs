//! Initial on-disk data of a member: its identity and the cluster's initial state.

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite, RecoveredState};
use kvorum_core::membership::ClusterMembership;
use kvorum_core::raft_node::encode_conf_state;
use kvorum_core::replica::META_CONF_STATE;
use kvorum_core::{Index, Term};
use kvorum_storage::{DataDir, MemberOrigin, StateStore, StorageError, StoredIdentity};

use crate::cluster::bootstrap::{RemoteMembers, bootstrap_new_member, verify_existing_member};
use crate::cluster::identity::member_of;
use crate::options::MemberOptions;
use crate::start_error::{BootstrapError, StartError};

/// Log position of the initial state. That state holds the member list and is not in the log, so members that join
/// later start from a snapshot.
const INITIAL_POSITION: (Index, Term) = (Index(1), Term(1));

/// Loads the identity from the data directory, or bootstraps the member if there is none.
pub(crate) fn load_or_bootstrap(
    dir: &mut DataDir,
    options: &MemberOptions,
    remote: &dyn RemoteMembers,
) -> Result<StoredIdentity, StartError> {
    if let Some(stored) = dir.identity() {
        verify_existing_member(stored, options)?;
        return Ok(stored.clone());
    }

    let identity = bootstrap_new_member(options, remote)?;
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

/// Returns the Raft configuration from the state store. A member of a new cluster first persists the initial state; a
/// joining member receives its state from peers.
pub(crate) fn conf_state(
    dir: &mut DataDir,
    state: &StateStore,
    restored: &mut RecoveredState,
) -> Result<Bytes, StartError> {
    let identity = dir.identity().cloned().unwrap_or_default();
    let stored = restored.meta.iter().find(|(k, _)| k == META_CONF_STATE);
    if let Some((_, stored)) = stored {
        let stored = stored.clone();
        mark_bootstrapped(dir, identity)?;
        return Ok(stored);
    }
    if restored.applied != Index(0) {
        return Err(StartError::Recovery(
            "the state store contains no voters: restore it from a backup".into(),
        ));
    }

    match identity.origin {
        MemberOrigin::Joined => Ok(encode_conf_state(&[])),
        MemberOrigin::Bootstrapped if identity.members.len() > 1 => {
            Err(state_lost_error(&identity).into())
        }
        // After a restore or a log truncation, replaying the log would recover only part of the data.
        MemberOrigin::Bootstrapped => {
            let file = dir.path().join("state.redb");
            Err(StorageError::corrupt_file(file, "the file was missing or empty").into())
        }
        MemberOrigin::Bootstrapping => {
            let voters = write_initial_state(state, restored, &identity)?;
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

fn state_lost_error(identity: &StoredIdentity) -> BootstrapError {
    let own = identity.members.iter().find(|m| m.id == identity.member_id);
    let urls = own.map(|m| m.peer_urls.join(",")).unwrap_or_default();
    BootstrapError::AlreadyStarted(format!(
        "the state of member {id:x} is missing, although it has run: data that it acknowledged is lost, so it must not \
         start under the same ID. Move the data directory aside, run `kvorum member replace {id:x} --name {} \
         --peer-urls {urls}` on a running member, then start here with --initial-cluster-state existing",
        kvorum_pki::shell_quote(&identity.name),
        id = identity.member_id.0,
    ))
}

fn write_initial_state(
    state: &StateStore,
    restored: &mut RecoveredState,
    identity: &StoredIdentity,
) -> Result<Bytes, StorageError> {
    let members = &identity.members;
    let mut ids: Vec<u64> = members.iter().map(|m| m.id.0).collect();
    ids.sort_unstable();
    let voters = encode_conf_state(&ids);
    let mut writes = vec![MetadataWrite::MetaPut(
        META_CONF_STATE.into(),
        voters.clone(),
    )];
    writes.extend(ClusterMembership::initial(members.iter().map(member_of)).to_metadata_writes());

    let metadata = FlushMetadata {
        applied: INITIAL_POSITION.0,
        term: INITIAL_POSITION.1,
        writes,
    };
    state.flush_base(std::iter::empty(), &metadata)?;
    (restored.applied, restored.term) = INITIAL_POSITION;

    let rows = metadata
        .writes
        .into_iter()
        .filter_map(|change| match change {
            MetadataWrite::MetaPut(key, value) => Some((key, value)),
            _ => None,
        });
    restored.meta.extend(rows);
    Ok(voters)
}
