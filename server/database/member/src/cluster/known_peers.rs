//! The other members that a member knows of before it has opened its state.

use std::collections::BTreeSet;

use kvorum_core::membership::peer_urls;
use kvorum_peer::Peers;
use kvorum_storage::StoredIdentity;

use crate::options::MemberOptions;

/// Returns `true` if there is another member that could grant the replacement of this one.
pub(crate) fn has_peers(
    options: &MemberOptions,
    peers: &Peers,
    stored: Option<&StoredIdentity>,
) -> bool {
    peers.has_listener() && !other_peer_urls(options, stored).is_empty()
}

/// Returns the peer URLs of all other members in the directory and the settings.
#[must_use]
pub fn other_peer_urls(options: &MemberOptions, stored: Option<&StoredIdentity>) -> Vec<String> {
    let own = peer_urls(&options.peer_urls).unwrap_or_default();
    let stored_urls = stored
        .iter()
        .flat_map(|identity| {
            let members = identity.members.iter();
            members.filter(|member| member.id != identity.member_id)
        })
        .flat_map(|member| &member.peer_urls);
    let configured_urls = options
        .initial_cluster
        .iter()
        .filter(|member| member.name != options.name)
        .flat_map(|member| &member.peer_urls);
    let other_peer_urls = stored_urls
        .chain(configured_urls)
        .filter(|url| !own.contains(url))
        .cloned();
    other_peer_urls
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}
