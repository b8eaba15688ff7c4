//! Member bootstrap: creates a cluster, joins one, or resumes from the data directory. (etcd:
//! server/etcdserver/bootstrap.go)
//!
//! A member that has lost its data must not return under its old ID, because it has forgotten votes that it cast and
//! entries that it acknowledged. A member with an empty data directory therefore checks whether its peers have seen it
//! run.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_core::etcd_version::CLUSTER_VERSION;
use kvorum_core::membership::{PeerUrl, peer_urls};
use kvorum_core::{ClusterId, MemberId};
use kvorum_peer::Peers;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::peer_request::Request as RequestBody;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;
use kvorum_proto::kvorumpb::{PeerMembersRequest, PeerMembersResponse, PeerRequest};
use kvorum_storage::{MemberOrigin, StoredIdentity, StoredMember};

use crate::identity::{cluster_id, known_member, member_id};
use crate::options::{ClusterState, InitialMember, MemberOptions};
use crate::start_error::BootstrapError;

/// How long the members of a new cluster wait for each other's responses. (etcd: bootstrap timeout)
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a joining member waits for its peers to apply the configuration change that added it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Queries members of an existing cluster.
pub(crate) trait RemoteMembers {
    /// Queries all members concurrently, each by its list of URLs. Returns the responses of those that responded.
    fn members(&self, urls: &[Vec<String>], timeout: Duration) -> Vec<PeerMembersResponse>;
}

impl RemoteMembers for Peers {
    fn members(&self, urls: &[Vec<String>], timeout: Duration) -> Vec<PeerMembersResponse> {
        let request = || PeerRequest {
            request: Some(RequestBody::Members(PeerMembersRequest {})),
        };
        let send = |urls: &Vec<String>| self.request(urls, request(), timeout);
        let pending: Vec<_> = urls.iter().map(send).collect();

        pending
            .into_iter()
            .filter_map(|receiver| match receiver.blocking_recv() {
                Ok(Ok(ResponseBody::Members(response))) => Some(response),
                _ => None,
            })
            .collect()
    }
}

fn join_urls(urls: &[String]) -> String {
    urls.join(",")
}

/// Formats members as in the settings: `a=http://x:1,a=http://x:2,b=…`.
fn format_members(members: &[InitialMember]) -> String {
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
/// Fails if the settings are invalid or contradict the running members.
pub(crate) fn bootstrap_new_member(
    options: &MemberOptions,
    remote: &dyn RemoteMembers,
) -> Result<StoredIdentity, BootstrapError> {
    let own_urls = peer_urls(&options.peer_urls)
        .map_err(|_| invalid_config(format!("invalid peer URLs {:?}", options.peer_urls)))?;
    let initial = initial_members(options, &own_urls)?;
    let Some(own) = initial.iter().find(|m| m.name == options.name) else {
        return Err(invalid_config(format!(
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
        let members = format_members(&initial);
        return Err(invalid_config(format!(
            "initial cluster {members} has duplicate url"
        )));
    }

    match options.cluster_state {
        ClusterState::New => {
            check_advertised(own, &own_urls)?;
            create_cluster(options, &initial, own, remote)
        }
        ClusterState::Existing => join(options, &initial, own, remote),
    }
}

fn invalid_config(text: String) -> BootstrapError {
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

    let normalize = |m: &InitialMember| {
        let urls = peer_urls(&m.peer_urls);
        let peer_urls = urls.map_err(|_| {
            invalid_config(format!(
                "initial-cluster: invalid peer URLs {:?}",
                m.peer_urls
            ))
        })?;

        Ok(InitialMember {
            name: m.name.clone(),
            peer_urls,
        })
    };
    options.initial_cluster.iter().map(normalize).collect()
}

/// Returns `true` if one of `urls` leads to the same listener as `url`. As in etcd, a name equals its address. Blocks on
/// DNS unless one has the same text.
fn includes(urls: &[String], url: &String) -> bool {
    let listeners = |url: &String| {
        let url = PeerUrl::parse(url).ok().filter(|url| !url.is_unix)?;
        let addresses = kvorum_net::resolve_blocking(&url.host, url.port)
            .inspect_err(|error| tracing::warn!(%url, %error, "failed to resolve peer URL"))
            .ok()?;
        Some(
            addresses
                .into_iter()
                .map(|address| (url.is_https, address))
                .collect::<BTreeSet<_>>(),
        )
    };

    urls.contains(url)
        || listeners(url).is_some_and(|wanted| {
            urls.iter()
                .filter_map(listeners)
                .any(|found| !found.is_disjoint(&wanted))
        })
}

/// Returns the entry of `initial-cluster` that has the peer URLs of a member.
fn entry_of<'a>(initial: &'a [InitialMember], member: &pb::Member) -> Option<&'a InitialMember> {
    let urls = peer_urls(&member.peer_urls).ok()?;
    let is_equivalent = |entry: &&InitialMember| {
        entry.peer_urls.len() == urls.len()
            && urls.iter().all(|url| includes(&entry.peer_urls, url))
    };

    initial
        .iter()
        .find(|entry| entry.peer_urls == urls)
        .or_else(|| initial.iter().find(is_equivalent))
}

fn check_advertised(own: &InitialMember, advertised: &[String]) -> Result<(), BootstrapError> {
    let lacks = |urls: &[String], url: &&String| !includes(urls, url);
    let name = &own.name;
    let row = |url: &String| format!("{name}={url}");
    let not_advertised: Vec<_> = own
        .peer_urls
        .iter()
        .filter(|url| lacks(advertised, url))
        .map(row)
        .collect();
    if !not_advertised.is_empty() {
        return Err(invalid_config(format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}",
            join_urls(&not_advertised),
            join_urls(advertised)
        )));
    }

    let not_listed: Vec<_> = advertised
        .iter()
        .filter(|url| lacks(&own.peer_urls, url))
        .cloned()
        .collect();
    if !not_listed.is_empty() {
        return Err(invalid_config(format!(
            "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
            join_urls(&not_listed),
            format_members(std::slice::from_ref(own))
        )));
    }

    Ok(())
}

fn create_cluster(
    options: &MemberOptions,
    initial: &[InitialMember],
    own: &InitialMember,
    remote: &dyn RemoteMembers,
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
        for response in remote.members(&others, BOOTSTRAP_TIMEOUT) {
            check_not_started(&identity, own, &response)?;
        }
    }

    Ok(identity)
}

fn others(initial: &[InitialMember], own: &InitialMember) -> Vec<Vec<String>> {
    let others = initial.iter().filter(|m| m.name != own.name);
    others.map(|m| m.peer_urls.clone()).collect()
}

/// Checks the response of a running member: it must know this member as not yet started.
fn check_not_started(
    identity: &StoredIdentity,
    own: &InitialMember,
    response: &PeerMembersResponse,
) -> Result<(), BootstrapError> {
    let id = identity.member_id;
    if response.cluster_id != identity.cluster_id.0 {
        return Err(cluster_mismatch(identity, own, response));
    }
    if response.removed.contains(&id.0) {
        return Err(removed(id));
    }

    match response.members.iter().find(|m| m.id == id.0) {
        Some(known) if !is_started(known, response) => Ok(()),
        _ => Err(already_bootstrapped(id, own)),
    }
}

fn cluster_mismatch(
    identity: &StoredIdentity,
    own: &InitialMember,
    response: &PeerMembersResponse,
) -> BootstrapError {
    // The first leader sets the cluster version. A peer with an empty member list is joining an existing cluster.
    let had_leader =
        !response.cluster_version.is_empty() || response.leader != 0 || response.members.is_empty();
    let hint = if had_leader {
        format!(
            "to join that cluster, add this member with `kvorum member add {} --peer-urls {}` and start with \
             --initial-cluster-state existing",
            kvorum_types::shell_quote(&own.name),
            kvorum_types::shell_quote(&join_urls(&own.peer_urls))
        )
    } else {
        "that cluster has never had a leader: if that member was first started with a different initial-cluster, stop \
                 it, move the files out of its data directory, and start it again"
            .to_owned()
    };

    BootstrapError::AlreadyStarted(format!(
        "the member {:x} in initial-cluster belongs to cluster {:x}, but these settings define cluster {:x}: {hint}",
        response.member_id, response.cluster_id, identity.cluster_id.0,
    ))
}

/// Returns `true` if the member has published its client URLs, which it does once it runs. An arbiter publishes only
/// its name.
fn is_started(member: &pb::Member, response: &PeerMembersResponse) -> bool {
    !member.client_urls.is_empty()
        || (response.arbiters.contains(&member.id) && !member.name.is_empty())
}

fn removed(id: MemberId) -> BootstrapError {
    BootstrapError::Removed(format!(
        "member {:x} was removed from its cluster, and its ID cannot be reused: move the files out of the data directory, add a \
         new member with `kvorum member add`, and start it with --initial-cluster-state existing",
        id.0
    ))
}

fn already_bootstrapped(id: MemberId, own: &InitialMember) -> BootstrapError {
    BootstrapError::AlreadyStarted(format!(
        "member {id:x} has already been bootstrapped: the cluster knows it, but its data directory is empty. Data that \
         it acknowledged is lost, so it must not start under the same ID. On a running member: `kvorum member replace \
         {id:x} --name {} --peer-urls {}`; then start here with --initial-cluster-state existing",
        own.name,
        join_urls(&own.peer_urls),
        id = id.0,
    ))
}

fn join(
    options: &MemberOptions,
    initial: &[InitialMember],
    own: &InitialMember,
    remote: &dyn RemoteMembers,
) -> Result<StoredIdentity, BootstrapError> {
    let others = others(initial, own);
    let start = std::time::Instant::now();
    loop {
        let remaining = JOIN_TIMEOUT.saturating_sub(start.elapsed());
        let joined = join_once(
            initial,
            own,
            &others,
            remote,
            remaining.max(BOOTSTRAP_TIMEOUT),
        );
        match joined {
            // The response may come from a member that has not applied the addition yet.
            Err(error @ (BootstrapError::InvalidConfig(_) | BootstrapError::Unreachable))
                if !remaining.is_zero() =>
            {
                tracing::debug!(name = options.name, %error, "not a member yet; retrying");
                std::thread::sleep(options.heartbeat_interval.max(Duration::from_millis(100)));
            }
            result => return result,
        }
    }
}

fn join_once(
    initial: &[InitialMember],
    own: &InitialMember,
    others: &[Vec<String>],
    remote: &dyn RemoteMembers,
    timeout: Duration,
) -> Result<StoredIdentity, BootstrapError> {
    let responses = remote.members(others, timeout);

    // Use the most up-to-date member list.
    let response = responses
        .iter()
        .max_by_key(|r| (r.members.len(), r.removed.len()))
        .ok_or(BootstrapError::Unreachable)?;

    let mismatch = responses
        .iter()
        .find(|r| r.cluster_id != response.cluster_id);
    if let Some(other) = mismatch {
        return Err(BootstrapError::AlreadyStarted(format!(
            "initial-cluster names members of two clusters: {:x} is in {:x}, {:x} in {:x}",
            response.member_id, response.cluster_id, other.member_id, other.cluster_id
        )));
    }

    let validation_error = |text: String| {
        invalid_config(format!(
            "error validating peerURLs {}: {text}",
            format_members(initial)
        ))
    };
    if response.members.len() != initial.len() {
        return Err(validation_error("member count is unequal".into()));
    }

    for member in &response.members {
        if entry_of(initial, member).is_none() {
            return Err(validation_error(format!(
                "PeerURLs: no match found for existing member ({:x}, {:?})",
                member.id, member.peer_urls
            )));
        }
    }

    let is_own = |member: &&pb::Member| entry_of(initial, member) == Some(own);
    let Some(known) = response.members.iter().find(is_own) else {
        return Err(validation_error("member count is unequal".into()));
    };
    if is_started(known, response) {
        return Err(already_bootstrapped(MemberId(known.id), own));
    }

    check_version(response)?;
    Ok(StoredIdentity {
        cluster_id: ClusterId(response.cluster_id),
        member_id: MemberId(known.id),
        name: own.name.clone(),
        origin: MemberOrigin::Joined,
        members: response.members.iter().map(known_member).collect(),
    })
}

/// Rejects a cluster of a later version, whose messages this build may not understand.
fn check_version(response: &PeerMembersResponse) -> Result<(), BootstrapError> {
    let parse_version = |text: &str| -> Option<(u32, u32)> {
        let (major, rest) = text.split_once('.')?;
        let minor = rest.split('.').next()?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    };
    let own = parse_version(CLUSTER_VERSION);
    if response.cluster_version.is_empty() || parse_version(&response.cluster_version) <= own {
        return Ok(());
    }

    Err(BootstrapError::AlreadyStarted(format!(
        "incompatible with current running cluster: its version is {}, this build has {}; install the newer version \
         here",
        response.cluster_version, CLUSTER_VERSION
    )))
}

fn name_taken(name: &str, owner: MemberId) -> BootstrapError {
    BootstrapError::InvalidConfig(format!(
        "the name {name:?} already belongs to member {:x}: choose a different --name, or omit --name to keep the \
         current one",
        owner.0
    ))
}

/// Checks that an existing data directory belongs to this member: no other known member has its name or peer URLs.
pub(crate) fn verify_existing_member(
    identity: &StoredIdentity,
    options: &MemberOptions,
) -> Result<(), BootstrapError> {
    let urls = peer_urls(&options.peer_urls).unwrap_or_default();
    let shares_url = |m: &&StoredMember| m.peer_urls.iter().any(|url| urls.contains(url));
    let own = identity.members.iter().find(|m| m.id == identity.member_id);
    let has_moved = options.may_move && options.name == identity.name;
    let is_own = has_moved || own.is_some_and(|m| shares_url(&m));
    let other_members = identity
        .members
        .iter()
        .filter(|m| m.id != identity.member_id);
    let same_name = || {
        other_members
            .clone()
            .find(|m| m.name == options.name && !m.name.is_empty())
    };
    let Some(other) = other_members.clone().find(|m| !is_own && shares_url(m)) else {
        // A preexisting duplicate name does not prevent startup.
        return match same_name().filter(|_| options.name != identity.name) {
            Some(other) => Err(name_taken(&options.name, other.id)),
            None => Ok(()),
        };
    };

    let dir = options.data_dir.display();
    Err(BootstrapError::AlreadyStarted(format!(
        "{dir} holds the files of member {:x} ({}), but this process is configured as {} at {}, which is member {:x}: \
         a member cannot use another member's files. Restore its own files. If they are lost, move the files out of {dir}, run \
         `kvorum member replace {:x} --name {} --peer-urls {}` on a running member, then start here with \
         --initial-cluster-state existing",
        identity.member_id.0,
        identity.name,
        options.name,
        join_urls(&urls),
        other.id.0,
        other.id.0,
        kvorum_types::shell_quote(&options.name),
        kvorum_types::shell_quote(&join_urls(&urls)),
    )))
}
