//! Queries the listed hosts that are not connected as peers, and fences this member if they run a superior cluster.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_core::MemberId;
use kvorum_core::formation::{HostState, superior_rival};

use super::admission::own_state;
use super::waiting_host::query;
use crate::cluster::fence;
use crate::exit_reason::ExitReason;
use crate::handle::MemberHandle;

const QUERY_INTERVAL: Duration = Duration::from_secs(3);

/// Runs until this member is fenced. Sends nothing while all listed hosts are connected.
pub(in crate::ca) async fn watch_for_rival(handle: MemberHandle) {
    let reason = loop {
        tokio::time::sleep(QUERY_INTERVAL).await;
        if let Some(reason) = find_rival(&handle).await {
            break reason;
        }
    };

    let shared = &handle.shared;
    let member = format!("{:x}", handle.identity().member_id.0);
    let reason = fence::set(&member, &shared.options, &reason);
    shared.end(ExitReason::Fenced(reason));
}

/// Describes the cluster to which this member must give way, if there is one.
async fn find_rival(handle: &MemberHandle) -> Option<String> {
    let peers = &handle.shared.peers;
    let options = peers.formation()?;
    // A thief could respond.
    if handle.ca().has_disabled_secret() {
        return None;
    }

    let own = own_state(handle);
    let name = &handle.identity().name;
    let unreachable = handle.cluster().unreachable_members();
    let mut connected = handle.members();
    connected.retain(|member| !unreachable.contains(&MemberId(member.id)));

    let mut queries = Vec::new();
    for host in options.hosts.iter() {
        let is_own = host.name == *name || connected.iter().any(|member| member.name == host.name);
        let own = own.clone();
        queries.push(async move {
            if is_own {
                HostState::Member(own)
            } else {
                query(peers, name, host).await
            }
        });
    }
    let states = join_all(queries).await;
    let rival = superior_rival(&own, &states)?;

    let is_rival = |state: &HostState| matches!(state, HostState::Member(member) if member.cluster_id == rival);
    let hosts = options.hosts.iter().zip(&states);
    let names: Vec<_> = hosts
        .filter(|(_, state)| is_rival(state))
        .map(|(host, _)| &*host.name)
        .collect();
    Some(format!(
        "another cluster with the same CA serves clients on {}: this site was restored twice, or its old members have \
         returned after a restore or a recovery. If that cluster is the wrong one, stop its members, and only then restore \
         or recover again on this host",
        names.join(", ")
    ))
}
