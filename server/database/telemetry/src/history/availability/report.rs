//! The last 14 days as users see them: the outages, and the downtime of each host from the records of all members.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::availability::{
    Availability, Downtime, HostAvailability, Outage, OutageCause,
};

use super::outages::Testimony;
use super::record::{PAUSES_MAX, Pause};

/// Period that is reported.
const PERIOD: Duration = Duration::from_hours(14 * 24);
/// Members notice the same event within this time of each other.
const TOLERANCE: Duration = Duration::from_secs(4);

/// Returns the outages among the `pauses`, and the downtime of the members with these `names` and of the removed ones. Returns
/// `None` if no member has seen the cluster work yet.
#[must_use]
pub fn merge_availability(
    testimony: &Testimony,
    mut pauses: Vec<Pause>,
    names: &[String],
) -> Option<Availability> {
    let records = || testimony.records.iter().map(|(_, record)| record);
    let until_unix_ms = testimony.now.unsigned_ms();
    let earliest_ms = (testimony.now - PERIOD).unsigned_ms();

    // A full list has lost its oldest pauses.
    let observed_ms = records().filter_map(|record| record.since_unix_ms).min()?;
    let oldest = pauses.first().filter(|_| pauses.len() >= PAUSES_MAX);
    let recorded_ms = oldest.map_or(observed_ms, |oldest| oldest.outage.start_unix_ms);
    let recorded_ms = recorded_ms.clamp(earliest_ms, until_unix_ms);

    pauses.retain(|pause| !pause.is_brief && pause.end_unix_ms >= earliest_ms);
    let outages: Vec<Outage> = pauses.into_iter().map(|pause| pause.outage).collect();

    // Otherwise the site could have been down for longer than the period.
    let timed = outages.iter().filter(|outage| outage.duration_ms.is_some());
    let since_unix_ms = timed.fold(recorded_ms, |ms, outage| ms.min(outage.start_unix_ms));

    let host = |name: &String, removed_unix_ms: Option<u64>| {
        let views = records()
            .flat_map(|record| &record.hosts)
            .filter(|host| host.name == *name);
        let first_ms = views
            .clone()
            .map(|host| host.since_unix_ms)
            .min()
            .unwrap_or(until_unix_ms)
            .clamp(since_unix_ms, until_unix_ms);

        let observed = views.flat_map(|host| host.down.iter().copied());
        let implied = outages.iter().filter_map(|outage| downtime(outage, name));
        let mut down = union(observed.chain(implied).collect(), first_ms);
        if let Some(removed_ms) = removed_unix_ms {
            down.retain(|period| period.start_unix_ms < removed_ms);
            for period in &mut down {
                period.end_unix_ms = Some(period.end_unix_ms.unwrap_or(u64::MAX).min(removed_ms));
            }
        }

        HostAvailability {
            name: name.clone(),
            since_unix_ms: first_ms,
            down,
            removed_unix_ms,
        }
    };

    let mut removed = removals(records().flat_map(|record| &record.hosts));
    removed.retain(|name, removed_ms| !names.contains(name) && *removed_ms > since_unix_ms);
    let current = names.iter().map(|name| host(name, None));
    let former = removed.into_iter().map(|(name, ms)| host(name, Some(ms)));
    let hosts = current.chain(former).collect();

    Some(Availability {
        since_unix_ms,
        until_unix_ms,
        outages,
        hosts,
        rejections: Vec::new(),
    })
}

/// Returns when each host was removed. A member that was down at that time has noticed it later.
fn removals<'a>(views: impl Iterator<Item = &'a HostAvailability>) -> BTreeMap<&'a String, u64> {
    let mut removals = BTreeMap::new();
    for view in views {
        if let Some(removed_ms) = view.removed_unix_ms.filter(|ms| *ms > view.since_unix_ms) {
            let earliest_ms = removals.entry(&view.name).or_insert(removed_ms);
            *earliest_ms = removed_ms.min(*earliest_ms);
        }
    }
    removals
}

/// Returns the period of an outage if this host was among its causes.
fn downtime(outage: &Outage, name: &str) -> Option<Downtime> {
    let was_down = match &outage.cause {
        OutageCause::AllStopped { .. } => true,
        OutageCause::NoQuorum { unreachable } => unreachable.iter().any(|host| host == name),
        OutageCause::NoLeader => false,
    };

    let end_unix_ms = outage.start_unix_ms.saturating_add(outage.duration_ms?);
    was_down.then_some(Downtime {
        start_unix_ms: outage.start_unix_ms,
        end_unix_ms: (!outage.is_ongoing).then_some(end_unix_ms),
    })
}

/// Joins the periods that overlap or nearly touch, and drops what precedes `since_unix_ms`.
fn union(mut periods: Vec<Downtime>, since_unix_ms: u64) -> Vec<Downtime> {
    let end_ms = |period: &Downtime| period.end_unix_ms.unwrap_or(u64::MAX);
    periods.retain(|period| end_ms(period) > since_unix_ms);
    periods.sort_by_key(|period| period.start_unix_ms);

    let mut joined: Vec<Downtime> = Vec::new();
    for period in periods {
        let follows = |last: &Downtime| {
            Duration::from_millis(period.start_unix_ms.saturating_sub(end_ms(last))) <= TOLERANCE
        };
        match joined.last_mut() {
            Some(last) if follows(last) => {
                let ends = last.end_unix_ms.zip(period.end_unix_ms);
                last.end_unix_ms = ends.map(|(first, second)| first.max(second));
            }
            _ => joined.push(Downtime {
                start_unix_ms: period.start_unix_ms.max(since_unix_ms),
                ..period
            }),
        }
    }

    joined
}
