//! Logs advice when a member is still waiting for its peers after startup.

use std::time::Duration;

use kvorum_member::MemberHandle;
use tracing::{info, warn};

use super::transport;
use crate::config::HostSettings;
use crate::listeners::AdvertisedUrls;

/// Time after which a member that is not ready logs what it is waiting for.
pub(crate) const SLOW_START: Duration = Duration::from_secs(10);

/// Logs the likely reason for the delay.
pub(crate) fn report(handle: &MemberHandle, settings: &HostSettings, urls: &AdvertisedUrls) {
    let own_urls = &fixed_peer_urls(settings, urls);
    let own = handle.identity().member_id.0;
    let members = handle.members();
    let listed = members
        .iter()
        .find(|member| member.id == own)
        .map(|member| member.peer_urls.clone());
    if let Some(listed) = listed.filter(|listed| has_moved(listed, own_urls)) {
        let old = listed.join(",");
        let new = own_urls.join(",");
        warn!(
            listed = old,
            actual = new,
            advice =
                format!("on another member, run: kvorum member update {own:x} --peer-urls {new}"),
            "not ready: peer URLs differ from the member list"
        );
        return;
    }

    // A large state takes its time. A transfer that fails is logged where it does.
    if handle.leader() != 0 {
        let is_learner = handle.is_learner();
        info!(is_learner, "not ready: catching up with the leader");
        return;
    }
    if let Some(reason) = handle.cluster().describe_wait() {
        warn!(reason, "not ready: waiting for the cluster");
        return;
    }

    let unreachable: Vec<String> = handle
        .peers()
        .into_iter()
        .filter(|peer| !peer.is_connected)
        .map(|peer| match members.iter().find(|m| m.id == peer.id.0) {
            Some(member) if !member.name.is_empty() => member.name.clone(),
            _ => peer.id.to_string(),
        })
        .collect();
    warn!(
        unreachable = unreachable.join(","),
        advice = "a majority of members must be running and connected. If all members have new addresses, run `kvorum \
                  member relocate NAME=HOST ...` on one of them",
        "not ready: waiting for quorum"
    );
}

/// Returns this member's peer URLs, unless it updates the member list with them automatically.
fn fixed_peer_urls(settings: &HostSettings, urls: &AdvertisedUrls) -> Vec<String> {
    if urls.peers.is_empty() || settings.peers.is_announced {
        Vec::new()
    } else {
        transport::identifying_urls(settings, urls)
    }
}

fn has_moved(listed: &[String], own_urls: &[String]) -> bool {
    !listed.is_empty() && !own_urls.is_empty() && !own_urls.iter().any(|url| listed.contains(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_moved_if_any_url_matches() {
        let urls = |text: &str| -> Vec<String> { text.split(' ').map(str::to_owned).collect() };
        assert!(has_moved(&urls("https://a:1"), &urls("https://b:1")));
        assert!(!has_moved(
            &urls("https://a:1 https://b:1"),
            &urls("https://b:1")
        ));
        assert!(!has_moved(&[], &urls("https://b:1")));
    }
}
