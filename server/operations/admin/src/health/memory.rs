//! Check that the other members have the memory for the clients of one that stops.
//!
//! etcd's clients do not retry a watcher that was canceled, so one that finds no memory after a failover ends permanently.

use kvorum_admin_api::health::CheckSeverity::Warning;
use kvorum_admin_api::health::{CheckName, HealthCheck, member_label};
use kvorum_admin_api::{MemberRole, MemberStatus, format};
use kvorum_member::MemoryUsage;

use super::cluster_input::ClusterInput;
use super::tracker::{Tracker, link};

/// Share of the available memory at which the check fails, and down to which it keeps failing.
const FAIL: f64 = 1.0;
const CLEAR: f64 = 0.9;
/// Even a full pool admits this much for connections, in bytes.
const NEGLIGIBLE_BYTES: f64 = 1e6;

pub(super) fn failover(input: &ClusterInput<'_>, tracker: &Tracker) -> Option<HealthCheck> {
    let name = CheckName::MemoryLimit;
    let serves_clients =
        |member: &&MemberStatus| !member.is_arbiter && member.role != MemberRole::Learner;
    let servers: Vec<(&MemberStatus, Option<MemoryUsage>)> = input
        .overview
        .members
        .iter()
        .filter(serves_clients)
        .map(|member| {
            (
                member,
                input.report(member).map(|report| report.memory.usage()),
            )
        })
        .collect();
    if servers.len() < 2 {
        return None;
    }

    // The clients of a member that is down are on the others already, and count there.
    let standing_bytes = |usage: Option<MemoryUsage>| usage.map_or(0, |usage| usage.standing_bytes);
    let loads: Vec<f64> = servers
        .iter()
        .map(|(_, usage)| standing_bytes(*usage) as f64)
        .collect();

    let demands = servers
        .iter()
        .enumerate()
        .filter_map(|(index, (member, usage))| {
            let available = usage.as_ref()?.standing_bytes_max();
            Some((*member, peak_load(&loads, index), available as f64))
        });
    let (member, needed, available) = demands.max_by(|a, b| (a.1 - a.2).total_cmp(&(b.1 - b.2)))?;
    if needed <= available * tracker.threshold(name, "", FAIL, CLEAR) || needed < NEGLIGIBLE_BYTES {
        return None;
    }

    let detail = format!(
        "When a member fails or restarts, its clients move to the others. {} may then need {} for watchers and \
         connections, but has only {} of memory for them. Watchers that do not fit are canceled. Raise memory-limit, \
         or use fewer watchers.",
        member_label(member),
        format::bytes(needed as u64),
        format::bytes(available as u64),
    );
    let check = HealthCheck::new(name, Warning, "No memory for a failover", detail);
    Some(check.with_remedy(link("View watches", "/watches")))
}

/// Returns the load of one member after the worst single failure, or at its peak during a rolling restart. Clients spread
/// evenly over the members that run, and do not move back.
fn peak_load(loads: &[f64], index: usize) -> f64 {
    let others = (loads.len() - 1) as f64;
    let failing = loads
        .iter()
        .enumerate()
        .filter(|(other, _)| *other != index);
    let largest_other = failing.fold(0.0, |largest, (_, load)| load.max(largest));
    let after_failure = loads[index] + largest_other / others;

    // The member that restarts last has received clients from all others, some of which had moved before.
    let mean = loads.iter().sum::<f64>() / loads.len() as f64;
    after_failure.max(mean * (1.0 + 1.0 / others).powf(others))
}
