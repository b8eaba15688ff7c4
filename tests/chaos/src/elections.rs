//! Actions that check the reason for an election: the crash of a leader must be recognized, and nothing else may be
//! mistaken for one. They read the reason in the members' logs, because a busy host makes durations meaningless.

use std::time::Duration;

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::network::address;

use crate::invariant::{Invariant, Outcome};
use crate::model::HostId;
use crate::operator;
use crate::site::RoundHosts;

/// Logged for a leader change that did not wait for the election timeout.
const CRASHED: &str = "crashed or refused connections";
const RESET: &str = "ss --kill --tcp 'sport = :2380 or dport = :2380'";

/// Kills the leader, and writes through a survivor without a retry.
pub(crate) fn failover(site: &mut RoundHosts, _: HostId) -> Outcome {
    let (leader, survivor) = leader_and_follower(site)?;
    let before = site.count_logged(CRASHED);

    site.kill(leader);
    site.write(survivor)
        .map_err(|error| Invariant::Progress.violated(error))?;
    site.wait(Invariant::Progress, |site| {
        (site.count_logged(CRASHED) > before)
            .then_some(())
            .ok_or(format!("no member has recognized the crash of m{leader}"))
    })?;

    site.start(leader);
    Ok(())
}

/// Resets all peer connections of the leader, and refuses the new ones of one follower for a while.
pub(crate) fn firewall(site: &mut RoundHosts, _: HostId) -> Outcome {
    let (leader, follower) = leader_and_follower(site)?;
    let before = site.count_logged(CRASHED);

    let rule = format!(
        "ip saddr {} tcp dport 2380 reject with tcp reset",
        address(follower)
    );
    let table = format!(
        "table ip chaos {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"
    );
    let closed = site
        .shell(leader, &format!("nft '{table}' && {RESET}"))
        .expect("nftables and iproute2 are installed");
    assert!(
        closed.contains(":2380"),
        "the kernel lacks CONFIG_INET_DIAG_DESTROY"
    );
    site.pause(Duration::from_secs(2))?;
    site.shell(leader, "nft delete table ip chaos")
        .expect("the table exists");

    if site.count_logged(CRASHED) > before {
        return Err(Invariant::NoHarm.violated(format!("a firewall has deposed m{leader}")));
    }
    Ok(())
}

/// Returns the leader of the settled cluster, and another member that serves clients.
fn leader_and_follower(site: &mut RoundHosts) -> Outcome<(HostId, HostId)> {
    operator::settle(site)?;
    let mut servers = site.model.servers();
    let leader = site.wait(Invariant::Progress, |site| {
        let leads = |host: &HostId| {
            let status = site.call(*host, pb::StatusRequest {});
            status.is_ok_and(|status| {
                status.header.map(|header| header.member_id) == Some(status.leader)
            })
        };
        servers
            .iter()
            .copied()
            .find(leads)
            .ok_or("no leader".to_owned())
    })?;

    servers.retain(|host| *host != leader);
    let follower = site.pick(&servers);
    site.note(&format!("  leader m{leader}, follower m{follower}"));
    Ok((leader, follower))
}
