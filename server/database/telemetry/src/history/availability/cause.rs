//! Why the cluster was down. What members know about themselves comes before what they have seen of others, and a cause
//! that fits only a short part of an outage is none.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_admin_api::availability::OutageCause;

use super::record::{OPEN, Period, Reason, UNKNOWN, UNSAVED_MAX_MS};
use super::witness::{Span, Witness};

/// Members that stop within this many milliseconds of the start of an outage have stopped together.
const ONSET_MS: u64 = 4000;

/// Returns the cause if all witnesses stopped at the start of an outage, and were then down at the same time.
pub(super) fn common_stop(witnesses: &[&Witness<'_>], (start, end): Period) -> Option<OutageCause> {
    let onset = (start, end.min(start.saturating_add(ONSET_MS)));
    let is_stop = |span: &&Span| span.gap.reason.is_stop() && span.overlap_ms(onset) > 0;
    let stops = witnesses
        .iter()
        .map(|witness| witness.spans.iter().find(is_stop));
    let stops: Vec<&Span> = stops.collect::<Option<_>>()?;

    let last_stop = stops.iter().map(|span| span.period.0).max()?;
    let first_start = stops.iter().map(|span| span.period.1).min()?;

    // A host that had failed long before does not turn a planned shutdown into a crash.
    let has_crashed = |span: &Span| {
        span.gap.reason.is_crash()
            && span.overlap_ms((start, end)) > 0
            && span.period.0.saturating_add(UNSAVED_MAX_MS) >= start
    };
    let was_shutdown = !witnesses
        .iter()
        .flat_map(|witness| &witness.spans)
        .any(has_crashed);
    (last_stop < first_start).then_some(OutageCause::AllStopped { was_shutdown })
}

/// Returns the cause if a recovery has ended the outage. The voters that remain then missed at least as many others, whose
/// records are gone with them.
pub(super) fn lost_majority(witnesses: &[&Witness<'_>], period: Period) -> Option<OutageCause> {
    let spans = witnesses.iter().flat_map(|witness| &witness.spans);
    let missed = spans.filter_map(|span| match &span.gap.reason {
        Reason::NoQuorum { unreachable } if span.overlap_ms(period) > 0 => Some(unreachable),
        _ => None,
    });
    let is_gone = |name: &&String| witnesses.iter().all(|witness| witness.name != *name);
    let gone = BTreeSet::from_iter(missed.flatten().filter(is_gone));

    (gone.len() >= witnesses.len()).then(|| OutageCause::NoQuorum {
        unreachable: gone.into_iter().cloned().collect(),
    })
}

/// Returns the cause of a finished outage in which some member kept running.
pub(super) fn of_finished(
    witnesses: &[&Witness<'_>],
    period: Period,
    voters: usize,
) -> OutageCause {
    let is_most = |ms: u64| ms.saturating_mul(2) >= period.1 - period.0;

    let was_absent = |witness: &&&Witness<'_>| {
        let absences = witness
            .spans
            .iter()
            .filter(|span| span.gap.reason.is_absence());
        is_most(absences.map(|span| span.overlap_ms(period)).sum())
    };
    let absent: Vec<&Witness<'_>> = witnesses.iter().filter(was_absent).copied().collect();
    if voters.saturating_sub(absent.len()) <= voters / 2 {
        return blame(&absent);
    }

    let seen = most_seen(witnesses, |span| span.overlap_ms(period));
    seen.filter(|(_, ms)| is_most(*ms))
        .map_or(UNKNOWN, |(cause, _)| cause)
}

/// Returns what keeps the cluster down now.
pub(super) fn of_ongoing(witnesses: &[&Witness<'_>]) -> OutageCause {
    let seen = most_seen(witnesses, |span| u64::from(span.period.1 == OPEN));
    seen.map_or(UNKNOWN, |(cause, _)| cause)
}

/// Returns the cause that names these members as unavailable.
pub(super) fn blame(members: &[&Witness<'_>]) -> OutageCause {
    let mut unreachable = Vec::from_iter(members.iter().map(|member| member.name.to_owned()));
    unreachable.sort();
    OutageCause::NoQuorum { unreachable }
}

/// Returns what running members have seen most, and its total weight. A member that is cut off blames all others, and
/// they outvote it.
fn most_seen(
    witnesses: &[&Witness<'_>],
    weight: impl Fn(&Span) -> u64,
) -> Option<(OutageCause, u64)> {
    let mut weights: BTreeMap<&Reason, u64> = BTreeMap::new();
    for span in witnesses.iter().flat_map(|witness| &witness.spans) {
        let reason = match &span.gap.reason {
            Reason::Stopped { .. } | Reason::Frozen => continue,
            Reason::Stuck => &Reason::Waiting,
            reason => reason,
        };
        *weights.entry(reason).or_default() += weight(span);
    }

    // Of equal weights this takes the last, which says most.
    let (reason, total) = weights.into_iter().max_by_key(|(_, total)| *total)?;
    (total > 0).then(|| (reason.to_cause(), total))
}
