//! Queries the declared hosts that are not connected as peers, and stops this member if they run a superior cluster, or one
//! that rejects it.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::MemberId;
use kvorum_core::formation::{
    HostList, HostState, MajorityRejection, is_rival, rejection_by_majority, split_brain_winner,
};
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::{ExitReason, MemberHandle, fence};
use kvorum_peer::FormationOptions;
use kvorum_telemetry::Condition;

use super::host_queries::query_hosts;
use super::lone_restore;
use super::own_state::OwnState;
use crate::handle::MemberCa as _;

/// Number of consecutive rounds after which rejected certificates are more than a peer that is catching up.
const UNTRUSTED_ROUNDS_MIN: u32 = 3;
/// Interval while a restored cluster serves no clients.
const RESTORED_INTERVAL: Duration = Duration::from_secs(1);
const DISPLACED: Condition = Condition::new(
    CheckName::DataLoss,
    CheckSeverity::Critical,
    "Other hosts run a new cluster",
);
const DISPLACED_DETAIL: &str = "This member has the site's earlier data, but the other hosts serve a new cluster with another \
                                CA. If their data volumes are missing, mount them, and restart kvorum there. To join the new \
                                cluster instead, stop kvorum here, run `kvorum recover set-aside`, and start it again.";

/// Queries the declared hosts. Sends nothing while all of them are connected.
pub(crate) struct SplitBrainWatch {
    own: OwnState,
    untrusted_rounds: u32,
    responses: BTreeMap<String, HostState>,
}

impl SplitBrainWatch {
    pub(crate) const fn new(own: OwnState) -> Self {
        Self {
            own,
            untrusted_rounds: 0,
            responses: BTreeMap::new(),
        }
    }
}

impl Duty for SplitBrainWatch {
    const NAME: &'static str = "watch for a second cluster";
    const INTERVAL: Duration = Duration::from_secs(3);
    const NEEDS: Needs = Needs::Nothing;
    const PAUSES_FIRST: bool = true;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let waived = lone_restore::run_round(&self.own, &mut self.responses).await;

        let peers = member.peers();
        let is_untrusted = peers.iter().all(|peer| !peer.is_connected)
            && peers.iter().any(|peer| peer.is_untrusted);
        self.untrusted_rounds = if is_untrusted {
            self.untrusted_rounds + 1
        } else {
            0
        };

        let stays_untrusted = self.untrusted_rounds >= UNTRUSTED_ROUNDS_MIN;
        if let Some(reason) = give_way(&self.own, stays_untrusted).await {
            member.stop_with(reason);
        }
        Ok(waived?)
    }

    fn interval(&self) -> Duration {
        if self.own.is_forming_after_restore() {
            RESTORED_INTERVAL
        } else {
            Self::INTERVAL
        }
    }
}

/// Returns why this member must give way to the cluster of other hosts, if it must. Fences it unless it was removed or
/// outvoted.
async fn give_way(own: &OwnState, is_untrusted: bool) -> Option<ExitReason> {
    let handle = &own.handle;
    let options = handle.transport().formation()?;

    // Hosts prove themselves with the bootstrap secret. A lockout means that a thief has that secret, and with it the thief
    // could fence this member by posing as a larger cluster.
    if handle.ca().has_disabled_secret() {
        return None;
    }

    let own = own.get();
    let unreachable = handle.cluster().unreachable_members();
    let mut connected = handle.members();
    connected.retain(|member| !unreachable.contains(&MemberId(member.id)));

    let connected = Vec::from_iter(connected.iter().map(|member| member.name.as_str()));
    let mut states = query_hosts(handle, &options.hosts, &own, &connected).await;
    let mut members = states.iter().filter_map(HostState::member);
    if members.any(|member| is_rival(member, &own)) {
        // Both clusters must decide on the same states, and a peer may have served for longer than this member.
        let reported = query_hosts(handle, &options.hosts, &own, &[]).await;
        for (state, reported) in states.iter_mut().zip(reported) {
            if reported.member().is_some() {
                *state = reported;
            }
        }
    }
    record_other_secrets(handle, &options.hosts, &states);

    let member = handle.identity().member_id.to_string();
    let fenced = |reason: &str| {
        Some(ExitReason::Fenced(fence::set(
            &member,
            handle.options(),
            reason,
        )))
    };

    // If each returning volume joined the new cluster, the site would never get its data back. This member has no quorum, so it
    // can wait for the others.
    let rejection = rejection_by_majority(&own, &states, is_untrusted);
    let is_displaced =
        rejection == Some(MajorityRejection::NewerCa) && is_declared_site(handle, &options);
    let detail = is_displaced.then(|| DISPLACED_DETAIL.to_owned());
    handle.local_checks().set(DISPLACED, detail);

    match rejection {
        Some(MajorityRejection::NewerCa) if is_displaced => return None,
        // Wrong DNS records can lead to another site with the same secret, and that ends without a trace on either side.
        Some(MajorityRejection::OtherCa | MajorityRejection::NewerCa) => {
            return Some(ExitReason::Outvoted);
        }
        Some(MajorityRejection::Untrusted) => {
            return fenced("this member and its cluster reject each other's certificates");
        }
        Some(MajorityRejection::Removed) if own.is_serving => {
            return fenced("the cluster has removed this member, which still serves");
        }
        Some(MajorityRejection::Removed) => return Some(ExitReason::Removed),
        None => {}
    }

    let winner = split_brain_winner(&own, &states)?;
    let is_winner = |state: &HostState| matches!(state, HostState::Member(member) if member.cluster_id == winner);
    let hosts = options.hosts.iter().zip(&states);
    let names: Vec<_> = hosts
        .filter(|(_, state)| is_winner(state))
        .map(|(host, _)| &*host.name)
        .collect();
    let reason = format!(
        "another cluster with the same CA serves clients on {}: this site was restored twice, or its old members have \
         returned after a restore or a recovery",
        names.join(", ")
    );
    let text = fence::set_for_other_cluster(handle.options(), &reason);
    Some(ExitReason::Fenced(text))
}

/// Returns `true` if the member's cluster has had both the secret and an address of this host's declaration. A spare from another
/// site can have one of them.
fn is_declared_site(handle: &MemberHandle, options: &FormationOptions) -> bool {
    let members = handle.members();
    let mut urls = members.iter().flat_map(|member| &member.peer_urls);
    let has_listed_address =
        urls.any(|url| options.hosts.iter().any(|host| host.peer_url() == *url));

    let secret = options.secret_id();
    has_listed_address && secret.is_some_and(|id| handle.ca_state().knows_secret(&id))
}

/// Tells the transport which hosts have another bootstrap secret, so that the status of their members names that cause.
fn record_other_secrets(handle: &MemberHandle, hosts: &HostList, states: &[HostState]) {
    let members = handle.members();
    for (host, state) in hosts.iter().zip(states) {
        if let Some(member) = members.iter().find(|member| member.name == host.name) {
            let has_other_secret = matches!(state, HostState::OtherSecret);
            handle
                .transport()
                .record_other_secret(MemberId(member.id), has_other_secret);
        }
    }
}
