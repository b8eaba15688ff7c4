//! Combines the members' records into the cluster's.
//!
//! Each member's record of a pause can only overstate it, and each record of a stall can only understate it. Three rules follow:
//!
//! 1. Of the views of one pause, the shortest has its duration; of those of one stall, the longest.
//! 2. Only the members whose views are about that short have witnessed it. The cause comes from the witness that saw most, and a
//!    running one takes precedence over one that was stopped.
//! 3. A stall that a recorded pause covers is that pause. Otherwise it is joined with every outage that it overlaps.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::availability::{
    Availability, Downtime, HostAvailability, Outage, OutageCause,
};
use kvorum_types::Timestamp;

use super::record::{AvailabilityRecord, Pause, UNSEEN};
use super::stalls;
use super::tracker::{OUTAGE_MIN, UNSAVED_MAX};

/// Period that is reported.
const PERIOD: Duration = Duration::from_hours(14 * 24);
/// Members notice the same event within this time of each other.
const TOLERANCE: Duration = Duration::from_secs(4);

/// A restart of all members loses at most this fraction of a stall.
const UNSAVED_STALL_DIVISOR: u64 = 16;

/// Returns the pauses of the cluster, oldest first. The last one may be ongoing.
#[must_use]
pub fn merge_pauses(records: &[AvailabilityRecord]) -> Vec<Pause> {
    let mut pauses = recorded_pauses(records);
    pauses.extend(unrecorded_stalls(records, &pauses));
    join_overlapping(pauses)
}

/// Returns the outages that every member should keep, so that they outlast any host. With `is_leader`, they include the
/// stalls that no member has recorded yet.
#[must_use]
pub fn lasting_pauses(records: &[AvailabilityRecord], is_leader: bool) -> Vec<Pause> {
    let mut pauses = recorded_pauses(records);
    if is_leader {
        // A restart often ends a stall, and erases the waits. So one that continues is saved too, at growing intervals.
        let saved_ms = pauses
            .iter()
            .map(|pause| pause.end_unix_ms)
            .max()
            .unwrap_or(0);
        for mut stall in unrecorded_stalls(records, &pauses) {
            let unsaved_ms = stall.end_unix_ms.saturating_sub(saved_ms);
            let is_due = Some(unsaved_ms * UNSAVED_STALL_DIVISOR) >= stall.outage.duration_ms;
            stall.outage.is_ongoing &= !is_due;
            pauses.push(stall);
        }
    }

    pauses.retain(|pause| !pause.is_brief && !pause.outage.is_ongoing);
    pauses
}

fn unrecorded_stalls(records: &[AvailabilityRecord], recorded: &[Pause]) -> Vec<Pause> {
    let covers = |pause: &Pause, stall: &Pause| {
        let before_ms = pause
            .outage
            .start_unix_ms
            .saturating_sub(stall.outage.start_unix_ms);
        let after_ms = stall.end_unix_ms.saturating_sub(pause.end_unix_ms);
        let is_saved_part = pause.is_stall() && stall.outage.is_ongoing;
        !is_saved_part
            && !pause.is_brief
            && Duration::from_millis(before_ms + after_ms) <= TOLERANCE
    };

    let writes = Vec::from_iter(records.iter().filter_map(|record| record.writes.as_ref()));
    let mut stalls = stalls::find(&writes);
    stalls.retain(|stall| !recorded.iter().any(|pause| covers(pause, stall)));
    stalls
}

/// Joins each outage that no election has ended with those that it overlaps, as a stall can span many elections.
fn join_overlapping(mut pauses: Vec<Pause>) -> Vec<Pause> {
    let overlaps = |first: &Pause, second: &Pause| {
        [first, second]
            .iter()
            .all(|pause| !pause.is_brief && pause.outage.duration_ms.is_some())
            && first.term.and(second.term).is_none()
            && first.outage.start_unix_ms.max(second.outage.start_unix_ms)
                < first.end_unix_ms.min(second.end_unix_ms)
    };

    pauses.sort_by_key(|pause| pause.term.is_none());
    let mut joined: Vec<Pause> = Vec::new();
    for mut pause in pauses {
        for part in Vec::from_iter(joined.extract_if(.., |other| overlaps(other, &pause))) {
            let outage = &mut pause.outage;
            let own_ms = outage.duration_ms;
            pause.term = pause.term.max(part.term);
            pause.end_unix_ms = pause.end_unix_ms.max(part.end_unix_ms);
            outage.start_unix_ms = outage.start_unix_ms.min(part.outage.start_unix_ms);
            outage.duration_ms = Some(pause.end_unix_ms - outage.start_unix_ms);
            outage.is_ongoing |= part.outage.is_ongoing;
            outage.is_upper_bound |= part.outage.is_upper_bound;
            // The cause of a short part would blame its members for all of it.
            let is_long = |ms: Option<u64>| ms.map(|ms| 2 * ms) > outage.duration_ms;
            let is_explained =
                is_long(own_ms) && outage.cause != UNSEEN && part.outage.cause == UNSEEN;
            if is_long(part.outage.duration_ms) && !is_explained {
                outage.cause = part.outage.cause;
            }
        }
        joined.push(pause);
    }

    joined.sort_by_key(|pause| (pause.outage.is_ongoing, pause.end_unix_ms));
    joined
}

/// Combines the pauses in the members' journals, and the one that they are in.
fn recorded_pauses(records: &[AvailabilityRecord]) -> Vec<Pause> {
    let all = records.iter().flat_map(|record| &record.pauses);
    let (ongoing, ended): (Vec<&Pause>, Vec<&Pause>) =
        all.partition(|pause| pause.outage.is_ongoing);

    let mut views: BTreeMap<u64, Vec<&Pause>> = BTreeMap::new();
    for pause in ended {
        views.entry(pause.id()).or_default().push(pause);
    }

    let mut pauses: Vec<Pause> = views.values().filter_map(|views| combine(views)).collect();
    pauses.sort_by_key(|pause| pause.end_unix_ms);
    if !records.iter().any(|record| record.is_working) {
        pauses.extend(combine(&ongoing));
    }
    pauses
}

/// Combines the members' views of one pause.
fn combine(views: &[&Pause]) -> Option<Pause> {
    let duration_ms = |view: &Pause| view.outage.duration_ms.unwrap_or(u64::MAX);
    // Some members may have missed the later part of a stall.
    if views.iter().all(|view| view.is_stall()) {
        return views
            .iter()
            .copied()
            .max_by_key(|view| duration_ms(view))
            .cloned();
    }

    let is_all_stopped = |view: &Pause| matches!(view.outage.cause, OutageCause::AllStopped { .. });
    let shortest = *views.iter().min_by_key(|view| duration_ms(view))?;

    // A member with a longer pause had left while the cluster still worked, so it has not seen the cause. If the shortest
    // is the leader's own measurement, every member has already made that comparison.
    let mut witnesses = views.to_vec();
    witnesses.retain(|view| {
        let excess = Duration::from_millis(duration_ms(view) - duration_ms(shortest));
        let margin = if view.outage.is_upper_bound {
            UNSAVED_MAX
        } else {
            TOLERANCE
        };
        view.outage.duration_ms.is_none() || excess <= margin || shortest.outage.cause == UNSEEN
    });

    // A member that was running has measured the pause with its monotonic clock.
    let mut observers = witnesses.clone();
    observers.retain(|view| !is_all_stopped(view));
    let timed = observers
        .iter()
        .min_by_key(|view| (view.was_stopped, duration_ms(view)));
    let explained = observers
        .iter()
        .max_by_key(|view| detail(&view.outage.cause));
    if let Some((timed, explained)) = timed.zip(explained) {
        let mut pause = Pause::clone(timed);
        pause.outage.cause = explained.outage.cause.clone();
        return Some(pause);
    }

    let was_shutdown = witnesses.iter().all(|view| view.outage.cause.is_shutdown());
    let mut pause = shortest.clone();
    pause.outage.is_upper_bound = !was_shutdown;
    pause.outage.cause = OutageCause::AllStopped { was_shutdown };

    // This member was cut off earlier, but kept running. So only the quorum was lost, which is no outage if it is short.
    if let Some(survivor) = views.iter().find(|view| !view.was_stopped) {
        pause.outage.cause = survivor.outage.cause.clone();
        pause.is_brief = Duration::from_millis(duration_ms(shortest)) < OUTAGE_MIN;
    }
    Some(pause)
}

/// Ranks a cause by how much the member has seen.
fn detail(cause: &OutageCause) -> usize {
    match cause {
        OutageCause::NoQuorum { unreachable } => 2 * unreachable.len(),
        OutageCause::NoLeader | OutageCause::AllStopped { .. } => 1,
    }
}

/// Returns the outages of the cluster and the downtime of the hosts with these `names`, for the 14 days before `now`.
/// Returns `None` if no member has seen the cluster work yet.
#[must_use]
pub fn merge_availability(
    records: &[AvailabilityRecord],
    names: &[String],
    now: Timestamp,
) -> Option<Availability> {
    let until_unix_ms = now.unsigned_ms();
    let earliest_ms = (now - PERIOD).unsigned_ms();
    let recorded = records.iter().filter_map(|record| record.since_unix_ms);
    let recorded_ms = recorded.min()?.clamp(earliest_ms, until_unix_ms);

    let mut pauses = merge_pauses(records);
    pauses.retain(|pause| !pause.is_brief && pause.end_unix_ms >= earliest_ms);
    let outages: Vec<Outage> = pauses.into_iter().map(|pause| pause.outage).collect();

    // Otherwise the site could have been down for longer than the period.
    let timed = outages.iter().filter(|outage| outage.duration_ms.is_some());
    let since_unix_ms = timed.fold(recorded_ms, |ms, outage| ms.min(outage.start_unix_ms));

    let host = |name: &String| {
        let views = records
            .iter()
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
        HostAvailability {
            name: name.clone(),
            since_unix_ms: first_ms,
            down: union(observed.chain(implied).collect(), first_ms),
        }
    };
    let hosts = names.iter().map(host).collect();

    Some(Availability {
        since_unix_ms,
        until_unix_ms,
        outages,
        hosts,
    })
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
