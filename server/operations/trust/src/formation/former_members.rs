//! Keeps a recovered or restored cluster and the one that it has replaced from serving side by side.
//!
//! The former members know nothing of the new cluster, which may be on other hosts. So its members query them, decide for
//! both sides, and tell the former members if those must stop.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_core::formation::{HostState, is_rival, split_brain_winner};
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::{ExitReason, MemberHandle, fence};
use kvorum_peer::IncomingRival;
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{MemberHost, PeerRivalRequest};
use kvorum_types::Timestamp;
use tokio::time::timeout;

use super::own_state::OwnState;

/// Time after a recovery from which its former members are queried only once a minute. They have probably been retired.
const WATCHFUL_PERIOD: Duration = Duration::from_hours(30 * 24);
const LATE_QUERY_INTERVAL: Duration = Duration::from_secs(60);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Queries the former members. Sends nothing unless this member's cluster has replaced another.
pub(crate) struct FormerMembersWatch(pub(crate) OwnState);

impl Duty for FormerMembersWatch {
    const NAME: &'static str = "watch for the members of the replaced cluster";
    /// Former members that return together serve after about an election timeout.
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let recorded = self.0.record_replacement().await;
        if let Some(reason) = run_round(&self.0).await {
            member.stop_with(reason);
        }
        Ok(recorded?)
    }

    fn interval(&self) -> Duration {
        let own = &self.0;
        let is_late = own.former_cluster().is_some_and(|former| {
            let replaced = Timestamp::from_unsigned_ms(former.replaced_unix_ms);
            former.replaced_unix_ms != 0 && own.handle.time().now.since(replaced) > WATCHFUL_PERIOD
        });

        if is_late {
            LATE_QUERY_INTERVAL
        } else {
            Self::INTERVAL
        }
    }
}

/// Stops the former members that must stop. Returns the reason if this member must stop instead.
async fn run_round(own: &OwnState) -> Option<ExitReason> {
    let handle = &own.handle;
    let mut former = own.former_cluster()?.members;
    let mut current = handle.members();
    // A host that has joined again runs no former member.
    let urls = Vec::from_iter(current.iter().flat_map(|member| member.peer_urls.clone()));
    former.retain(|member| !member.peer_urls.iter().any(|url| urls.contains(url)));

    let mut hosts = query_all(handle, &former, None).await;
    let state = own.get();
    let mut responses = hosts.iter().filter_map(HostState::member);
    if !responses.any(|member| is_rival(member, &state)) {
        return None;
    }

    // All members must reach the same decision, so each needs the states of the others.
    current.retain(|member| member.id != handle.identity().member_id.0);
    hosts.extend(query_all(handle, &current, None).await);
    hosts.push(HostState::Member(state.clone()));

    let select = |is_selected: &dyn Fn(&MemberHost) -> bool| {
        let selected = former.iter().zip(&hosts);
        let selected = selected.filter(|(_, host)| host.member().is_some_and(is_selected));
        Vec::from_iter(selected.map(|(member, _)| member.clone()))
    };
    let winner = split_brain_winner(&state, &hosts);
    let winners = select(&|member| Some(member.cluster_id) == winner);
    let losers = select(&|member| split_brain_winner(member, &hosts) == Some(state.cluster_id));

    if winner.is_none() {
        query_all(handle, &losers, Some(&state)).await;
        return None;
    }

    let names = Vec::from_iter(winners.iter().map(|member| member.name.as_str()));
    let reason = format!(
        "this cluster was recovered or restored, but another one with the same CA has kept serving clients on {}",
        names.join(", ")
    );
    let text = fence::set_for_other_cluster(handle.options(), &reason);
    Some(ExitReason::Fenced(text))
}

/// Returns the states of members. With a `winner`, also tells them to stop.
async fn query_all(
    handle: &MemberHandle,
    members: &[Member],
    winner: Option<&MemberHost>,
) -> Vec<HostState> {
    let mut queries = Vec::new();
    for member in members {
        queries.push(query(handle, member, winner));
    }
    join_all(queries).await
}

async fn query(handle: &MemberHandle, member: &Member, winner: Option<&MemberHost>) -> HostState {
    for url in &member.peer_urls {
        let request = PeerRivalRequest {
            member_id: member.id,
            winner: winner.cloned(),
        };

        let response = timeout(QUERY_TIMEOUT, handle.transport().query_rival(url, request));
        if let Ok(Ok(state)) = response.await {
            return HostState::Member(state);
        }
    }
    HostState::Unknown("no response".to_owned())
}

/// Reports this member's state, and stops it if the sender's cluster has won.
pub(crate) async fn respond_to_rival(own: OwnState, incoming: IncomingRival) {
    let handle = &own.handle;
    if incoming.request.member_id != handle.identity().member_id.0 {
        return;
    }

    // This cluster may have removed the sender, because it has missed that member since the recovery. If it ignored the sender
    // for that reason, both clusters would keep serving.
    let state = own.get();
    let winner = incoming.request.winner.as_ref();
    let must_stop = winner.is_some_and(|winner| is_rival(winner, &state));
    let sender = incoming.from;
    incoming.respond(state);

    if must_stop {
        let reason = format!(
            "a recovery or a restore has replaced this member's cluster with that of member {sender}"
        );
        let text = fence::set_for_other_cluster(handle.options(), &reason);
        handle.stop_with(ExitReason::Fenced(text));
    }
}
