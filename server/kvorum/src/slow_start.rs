//! Advice for the log of a member that waits for others at its start.

use std::time::Duration;

use kvorum_member::MemberHandle;
use tracing::warn;

/// Time after which a member that is not ready says what it waits for.
pub(crate) const SLOW_START: Duration = Duration::from_secs(10);

/// Logs why this member may be waiting. `own_urls` are its peer URLs, unless it announces them by itself.
pub(crate) fn report(handle: &MemberHandle, own_urls: &[String]) {
    let own = handle.identity().member_id.0;
    let members = handle.members();
    let listed = members.iter().find(|member| member.id == own);
    let listed = listed.map(|member| member.peer_ur_ls.clone());
    if let Some(listed) = listed.filter(|listed| has_moved(listed, own_urls)) {
        let old = listed.join(",");
        let new = own_urls.join(",");
        warn!(
            "not ready: the other members look for this one at {old}, and it is at {new}. Run this on one of them: kvorum \
             member update {own:x} --peer-urls {new}"
        );
        return;
    }

    let silent = handle.peers().into_iter().filter(|peer| !peer.is_connected);
    let silent: Vec<String> = silent
        .map(|peer| match members.iter().find(|m| m.id == peer.id.0) {
            Some(member) if !member.name.is_empty() => member.name.clone(),
            _ => format!("{:x}", peer.id.0),
        })
        .collect();
    warn!(
        no_answer_from = silent.join(","),
        "not ready: a majority of the members must run and reach each other. If all of them have new \
         addresses, run `kvorum member relocate NAME=HOST ...` on one"
    );
}

fn has_moved(listed: &[String], own_urls: &[String]) -> bool {
    !listed.is_empty() && !own_urls.is_empty() && !own_urls.iter().any(|url| listed.contains(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_common_url_is_enough() {
        let urls = |text: &str| -> Vec<String> { text.split(' ').map(str::to_owned).collect() };
        assert!(has_moved(&urls("https://a:1"), &urls("https://b:1")));
        assert!(!has_moved(
            &urls("https://a:1 https://b:1"),
            &urls("https://b:1")
        ));
        assert!(!has_moved(&[], &urls("https://b:1")));
    }
}
