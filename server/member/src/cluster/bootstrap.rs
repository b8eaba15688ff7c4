//! Bootstrap of a member: it creates a cluster, joins one, or continues with its data directory. (etcd:
//! server/etcdserver/bootstrap.go)
//!
//! A member that has lost its files must not return under its old identity, as it has forgotten votes that it cast and
//! entries that it acknowledged. A member with an empty directory therefore asks its peers if they know it already.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_core::membership::peer_urls;
use kvorum_core::{ClusterId, MemberId};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{
    PeerMembersRequest, PeerMembersResponse, PeerRequest, peer_request::Ask, peer_response::Told,
};
use kvorum_storage::{MemberOrigin, StoredIdentity, StoredMember};

use crate::cluster::identity::{cluster_id, known_member, member_id};
use crate::options::{ClusterState, InitialMember, MemberOptions};
use crate::peer::{AskError, Peers};
use crate::version::CLUSTER_VERSION;

/// Time for which a new cluster's members wait for each other's response. (etcd: bootstrap timeout)
const FOUNDING_PATIENCE: Duration = Duration::from_secs(1);
/// Time for which a joining member waits until a peer knows it: peers apply its addition one after another.
const JOINING_PATIENCE: Duration = Duration::from_secs(5);

/// Reason for which a member cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// Settings that contradict each other or the cluster. The text is etcd's where etcd has one.
    #[error("{0}")]
    InvalidConfig(String),
    /// The cluster knows this member as started, or the files belong to another member. The text says what to do.
    #[error("{0}")]
    AlreadyStarted(String),
    /// The cluster has removed this member.
    #[error("{0}")]
    Removed(String),
}

/// Queries members of an existing cluster.
pub(crate) trait RemoteMembers {
    /// Queries all members at once, each by its list of URLs.
    fn members(
        &self,
        urls: &[Vec<String>],
        patience: Duration,
    ) -> Vec<Result<PeerMembersResponse, String>>;
}

impl RemoteMembers for Peers {
    fn members(
        &self,
        urls: &[Vec<String>],
        patience: Duration,
    ) -> Vec<Result<PeerMembersResponse, String>> {
        let request = || PeerRequest {
            ask: Some(Ask::Members(PeerMembersRequest {})),
        };
        let ask = |urls: &Vec<String>| self.ask_later(urls, request(), patience);
        let asked: Vec<_> = urls.iter().map(ask).collect();
        let answer = |told| match told {
            Ok(Ok(Told::Members(reply))) => Ok(reply),
            Ok(Ok(_)) => Err("the response does not match the request".to_owned()),
            Ok(Err(error)) => Err(AskError::to_string(&error)),
            Err(_) => Err("the member is stopping".to_owned()),
        };

        asked
            .into_iter()
            .map(|asked| answer(asked.blocking_recv()))
            .collect()
    }
}

fn list(urls: &[String]) -> String {
    urls.join(",")
}

/// Formats members as in the settings: `a=http://x:1,a=http://x:2,b=…`.
fn shown(members: &[InitialMember]) -> String {
    let entries = members.iter().flat_map(|m| {
        m.peer_urls
            .iter()
            .map(move |url| format!("{}={url}", m.name))
    });
    entries.collect::<Vec<_>>().join(",")
}

/// Returns the identity for an empty data directory.
///
/// # Errors
/// Returns an error if the settings are invalid or running members contradict them.
pub(crate) fn bootstrap_new_member(
    options: &MemberOptions,
    elders: &dyn RemoteMembers,
) -> Result<StoredIdentity, BootstrapError> {
    let own_urls = peer_urls(&options.peer_urls)
        .map_err(|_| settings(format!("{:?} is no list of peer URLs", options.peer_urls)))?;
    let initial = initial_members(options, &own_urls)?;
    let Some(own) = initial.iter().find(|m| m.name == options.name) else {
        return Err(settings(format!(
            "couldn't find local name {:?} in the initial cluster configuration",
            options.name
        )));
    };

    let mut seen = BTreeSet::new();
    if !initial
        .iter()
        .flat_map(|m| &m.peer_urls)
        .all(|url| seen.insert(url))
    {
        let shown = shown(&initial);
        return Err(settings(format!(
            "initial cluster {shown} has duplicate url"
        )));
    }

    match options.cluster_state {
        ClusterState::New => {
            check_advertised(own, &own_urls)?;
            found(options, &initial, own, elders)
        }
        ClusterState::Existing => join(options, &initial, own, elders),
    }
}

fn settings(text: String) -> BootstrapError {
    BootstrapError::InvalidConfig(text)
}

/// Returns the members of `initial-cluster`; without that setting, this member alone.
fn initial_members(
    options: &MemberOptions,
    own_urls: &[String],
) -> Result<Vec<InitialMember>, BootstrapError> {
    if options.initial_cluster.is_empty() {
        return Ok(vec![InitialMember {
            name: options.name.clone(),
            peer_urls: own_urls.to_vec(),
        }]);
    }

    let plain = |m: &InitialMember| {
        let urls = peer_urls(&m.peer_urls);
        let peer_urls = urls.map_err(|_| {
            settings(format!(
                "initial-cluster: {:?} are no peer URLs",
                m.peer_urls
            ))
        })?;

        Ok(InitialMember {
            name: m.name.clone(),
            peer_urls,
        })
    };
    options.initial_cluster.iter().map(plain).collect()
}

fn check_advertised(own: &InitialMember, advertised: &[String]) -> Result<(), BootstrapError> {
    let lacks = |there: &[String], url: &&String| !there.contains(url);
    let name = &own.name;
    let row = |url: &String| format!("{name}={url}");
    let not_advertised: Vec<_> = own
        .peer_urls
        .iter()
        .filter(|url| lacks(advertised, url))
        .map(row)
        .collect();
    if !not_advertised.is_empty() {
        return Err(settings(format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}",
            list(&not_advertised),
            list(advertised)
        )));
    }

    let not_listed: Vec<_> = advertised
        .iter()
        .filter(|url| lacks(&own.peer_urls, url))
        .cloned()
        .collect();
    if !not_listed.is_empty() {
        return Err(settings(format!(
            "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
            list(&not_listed),
            shown(std::slice::from_ref(own))
        )));
    }

    Ok(())
}

fn found(
    options: &MemberOptions,
    initial: &[InitialMember],
    own: &InitialMember,
    elders: &dyn RemoteMembers,
) -> Result<StoredIdentity, BootstrapError> {
    let new_member = |m: &InitialMember| StoredMember {
        id: member_id(&m.peer_urls, &options.cluster_token),
        name: m.name.clone(),
        peer_urls: m.peer_urls.clone(),
    };
    let members: Vec<StoredMember> = initial.iter().map(new_member).collect();
    let ids: Vec<MemberId> = members.iter().map(|m| m.id).collect();
    let identity = StoredIdentity {
        cluster_id: cluster_id(&ids),
        member_id: new_member(own).id,
        name: own.name.clone(),
        origin: MemberOrigin::Bootstrapping,
        members,
    };

    let others = others(initial, own);
    if !others.is_empty() {
        for reply in elders
            .members(&others, FOUNDING_PATIENCE)
            .into_iter()
            .flatten()
        {
            check_founding(&identity, own, &reply)?;
        }
    }

    Ok(identity)
}

fn others(initial: &[InitialMember], own: &InitialMember) -> Vec<Vec<String>> {
    let others = initial.iter().filter(|m| m.name != own.name);
    others.map(|m| m.peer_urls.clone()).collect()
}

/// Checks the response of a running member: it must know this member as not yet started.
fn check_founding(
    identity: &StoredIdentity,
    own: &InitialMember,
    reply: &PeerMembersResponse,
) -> Result<(), BootstrapError> {
    let id = identity.member_id;
    if reply.cluster_id != identity.cluster_id.0 {
        return Err(of_other_cluster(identity, own, reply));
    }
    if reply.removed.contains(&id.0) {
        return Err(removed(id));
    }

    match reply.members.iter().find(|m| m.id == id.0) {
        Some(known) if !is_started(known) => Ok(()),
        _ => Err(already_bootstrapped(id, own)),
    }
}

fn of_other_cluster(
    identity: &StoredIdentity,
    own: &InitialMember,
    reply: &PeerMembersResponse,
) -> BootstrapError {
    // The first leader sets the version. Whoever has no members is joining.
    let had_leader =
        !reply.cluster_version.is_empty() || reply.leader != 0 || reply.members.is_empty();
    let way_out = if had_leader {
        format!(
            "to join that cluster, add this member with `kvorum member add {} --peer-urls {}` and start with \
             --initial-cluster-state existing",
            kvorum_pki::shell_quote(&own.name),
            kvorum_pki::shell_quote(&list(&own.peer_urls))
        )
    } else {
        "that cluster has never had a leader: if that member was first started with another initial-cluster, stop \
                 it, move its data directory aside, and start it again"
            .to_owned()
    };

    BootstrapError::AlreadyStarted(format!(
        "the member {:x} in initial-cluster belongs to cluster {:x}, and these settings make cluster {:x}: {way_out}",
        reply.member_id, reply.cluster_id, identity.cluster_id.0,
    ))
}

/// Returns `true` if the member has published its client URLs, which it does once it runs.
fn is_started(member: &pb::Member) -> bool {
    !member.client_ur_ls.is_empty()
}

fn removed(id: MemberId) -> BootstrapError {
    BootstrapError::Removed(format!(
        "member {:x} was removed from its cluster, and its id is never used again: move the data directory aside, add a \
         new member with `kvorum member add`, and start it with --initial-cluster-state existing",
        id.0
    ))
}

fn already_bootstrapped(id: MemberId, own: &InitialMember) -> BootstrapError {
    BootstrapError::AlreadyStarted(format!(
        "member {id:x} has already been bootstrapped: the cluster knows it, but its data directory is empty. Data that \
         it acknowledged is lost, so it must not start under the same id. On a running member: `kvorum member replace \
         {id:x} --name {} --peer-urls {}`; then start here with --initial-cluster-state existing",
        own.name,
        list(&own.peer_urls),
        id = id.0,
    ))
}

fn join(
    options: &MemberOptions,
    initial: &[InitialMember],
    own: &InitialMember,
    elders: &dyn RemoteMembers,
) -> Result<StoredIdentity, BootstrapError> {
    let others = others(initial, own);
    let begin = std::time::Instant::now();
    loop {
        let left = JOINING_PATIENCE.saturating_sub(begin.elapsed());
        let joined = join_once(initial, own, &others, elders, left.max(FOUNDING_PATIENCE));
        match joined {
            Ok(identity) => return Ok(identity),
            // The response may come from a member that has not applied the addition yet.
            Err(BootstrapError::InvalidConfig(text)) if left.is_zero() => {
                return Err(BootstrapError::InvalidConfig(text));
            }
            Err(BootstrapError::InvalidConfig(text)) => {
                tracing::info!(
                    name = options.name,
                    reason = text,
                    "not a member yet; trying again"
                );
                std::thread::sleep(options.heartbeat_interval.max(Duration::from_millis(100)));
            }
            Err(refused) => return Err(refused),
        }
    }
}

fn join_once(
    initial: &[InitialMember],
    own: &InitialMember,
    others: &[Vec<String>],
    elders: &dyn RemoteMembers,
    patience: Duration,
) -> Result<StoredIdentity, BootstrapError> {
    let replies: Vec<_> = elders
        .members(others, patience)
        .into_iter()
        .flatten()
        .collect();

    // Use the response of the member with the most information.
    let reply = replies
        .iter()
        .max_by_key(|r| (r.members.len(), r.removed.len()));
    let Some(reply) = reply else {
        return Err(settings(
            "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
                .into(),
        ));
    };

    let of_other = replies.iter().find(|r| r.cluster_id != reply.cluster_id);
    if let Some(other) = of_other {
        return Err(BootstrapError::AlreadyStarted(format!(
            "initial-cluster names members of two clusters: {:x} is in {:x}, {:x} in {:x}",
            reply.member_id, reply.cluster_id, other.member_id, other.cluster_id
        )));
    }

    let validating = |text: String| {
        settings(format!(
            "error validating peerURLs {}: {text}",
            shown(initial)
        ))
    };
    if reply.members.len() != initial.len() {
        return Err(validating("member count is unequal".into()));
    }

    for member in &reply.members {
        let urls = peer_urls(&member.peer_ur_ls).unwrap_or_default();
        if !initial.iter().any(|m| m.peer_urls == urls) {
            return Err(validating(format!(
                "PeerURLs: no match found for existing member ({:x}, {:?})",
                member.id, member.peer_ur_ls
            )));
        }
    }

    let is_own = |m: &&pb::Member| peer_urls(&m.peer_ur_ls).as_deref() == Ok(&own.peer_urls[..]);
    let Some(known) = reply.members.iter().find(is_own) else {
        return Err(validating("member count is unequal".into()));
    };
    if is_started(known) {
        return Err(already_bootstrapped(MemberId(known.id), own));
    }

    check_version(reply)?;
    Ok(StoredIdentity {
        cluster_id: ClusterId(reply.cluster_id),
        member_id: MemberId(known.id),
        name: own.name.clone(),
        origin: MemberOrigin::Joined,
        members: reply.members.iter().map(known_member).collect(),
    })
}

/// Rejects a cluster of a later version, whose messages this build may not understand.
fn check_version(reply: &PeerMembersResponse) -> Result<(), BootstrapError> {
    let numbers = |text: &str| -> Option<(u32, u32)> {
        let (major, rest) = text.split_once('.')?;
        let minor = rest.split('.').next()?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    };
    let own = numbers(CLUSTER_VERSION);
    if reply.cluster_version.is_empty() || numbers(&reply.cluster_version) <= own {
        return Ok(());
    }

    Err(BootstrapError::AlreadyStarted(format!(
        "incompatible with current running cluster: its version is {}, this build has {}; install the newer version \
         here",
        reply.cluster_version, CLUSTER_VERSION
    )))
}

fn name_taken(name: &str, owner: MemberId) -> BootstrapError {
    BootstrapError::InvalidConfig(format!(
        "the name {name:?} belongs to member {:x} already: give this one another with --name, or leave --name out to keep \
         the one that it has",
        owner.0
    ))
}

/// Checks that an existing data directory belongs to this member: no other known member has its name or peer URLs.
///
/// # Errors
/// Returns an error if the settings are those of another member.
pub(crate) fn verify_existing_member(
    identity: &StoredIdentity,
    options: &MemberOptions,
) -> Result<(), BootstrapError> {
    let urls = peer_urls(&options.peer_urls).unwrap_or_default();
    let shares = |m: &&StoredMember| m.peer_urls.iter().any(|url| urls.contains(url));
    let own = identity.members.iter().find(|m| m.id == identity.member_id);
    let has_moved = options.may_move && options.name == identity.name;
    let is_own = has_moved || own.is_some_and(|m| shares(&m));
    let rest = identity
        .members
        .iter()
        .filter(|m| m.id != identity.member_id);
    let namesake = || {
        rest.clone()
            .find(|m| m.name == options.name && !m.name.is_empty())
    };
    let Some(other) = rest.clone().find(|m| !is_own && shares(m)) else {
        // A duplicate name from before is no reason to refuse the start.
        return match namesake().filter(|_| options.name != identity.name) {
            Some(other) => Err(name_taken(&options.name, other.id)),
            None => Ok(()),
        };
    };

    let dir = options.data_dir.display();
    Err(BootstrapError::AlreadyStarted(format!(
        "{dir} holds the files of member {:x} ({}), but this process is configured as {} at {}, which is member {:x}: \
         a member cannot use the files of another. Restore its own. If they are lost: move {dir} aside, on a running \
         member `kvorum member replace {:x} --name {} --peer-urls {}`, then start here with --initial-cluster-state \
         existing",
        identity.member_id.0,
        identity.name,
        options.name,
        list(&urls),
        other.id.0,
        other.id.0,
        kvorum_pki::shell_quote(&options.name),
        kvorum_pki::shell_quote(&list(&urls)),
    )))
}
