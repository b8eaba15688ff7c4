//! The gaps of all voters on one time axis.

use kvorum_admin_api::availability::OutageCause;

use super::record::{AvailabilityRecord, Gap, OPEN, Pause, Period, Reason, UNKNOWN};

/// Difference of two clocks that the delay of a response can explain, in milliseconds.
const SKEW_MIN_MS: u64 = 2000;
/// Length that is assumed for a stop of unknown length, so that it overlaps the same stop of other members.
const UNTIMED_MS: u64 = 4000;

/// A gap, and its period on the common axis.
pub(super) struct Span {
    pub(super) period: Period,
    pub(super) gap: Gap,
}

impl Span {
    pub(super) const fn contains(&self, unix_ms: u64) -> bool {
        self.period.0 <= unix_ms && unix_ms < self.period.1
    }

    /// Returns the milliseconds that it has in common with a period.
    pub(super) fn overlap_ms(&self, (start, end): Period) -> u64 {
        end.min(self.period.1)
            .saturating_sub(start.max(self.period.0))
    }
}

/// What one voter has to say.
pub(super) struct Witness<'a> {
    pub(super) name: &'a str,
    /// It knows nothing about earlier times.
    pub(super) since_ms: u64,
    pub(super) spans: Vec<Span>,
}

impl Witness<'_> {
    /// Returns `true` if it saw the cluster work at this moment.
    pub(super) fn vouches_for(&self, unix_ms: u64) -> bool {
        self.since_ms <= unix_ms && !self.spans.iter().any(|span| span.contains(unix_ms))
    }
}

/// Converts the records of the voters, which were requested at `now_ms`, to the clock of the requester.
pub(super) fn witnesses<'a>(
    records: &'a [(String, AvailabilityRecord)],
    recorded: &[Pause],
    now_ms: u64,
) -> Vec<Witness<'a>> {
    let convert = |(name, record): &'a (String, AvailabilityRecord)| witness(name, record, now_ms);
    let mut witnesses = Vec::from_iter(records.iter().map(convert));

    // If the clocks cannot tell when a member stopped, it vouches for none of the gaps of the others.
    let spans = witnesses.iter().flat_map(|witness| &witness.spans);
    let earliest_ms = spans.map(|span| span.period.0).min().unwrap_or(0);
    for span in witnesses.iter_mut().flat_map(|witness| &mut witness.spans) {
        if span.gap.reason.is_untimed() {
            span.period.0 = earliest_ms;
        }
    }

    // A journal from before 0.6.0 has the member's own pauses instead of gaps.
    let is_new = |pause: &&Pause| !recorded.iter().any(|known| known.id() == pause.id());
    for (witness, (_, record)) in witnesses.iter_mut().zip(records) {
        let pauses = record.pauses.iter().filter(is_new);
        let views = pauses.map(|pause| best_view(pause, records));
        witness.spans.extend(views.map(to_span));
    }
    witnesses
}

/// In a journal from before 0.6.0, a member that was away has only the leader's estimate of a pause, without a cause. Returns
/// the view of one that has watched it instead.
fn best_view<'a>(pause: &'a Pause, records: &'a [(String, AvailabilityRecord)]) -> &'a Pause {
    if pause.outage.cause != UNKNOWN {
        return pause;
    }

    let has_watched = |view: &&Pause| {
        view.id() == pause.id() && !view.was_stopped && view.outage.cause != UNKNOWN
    };
    let views = records.iter().flat_map(|(_, record)| &record.pauses);
    let watched = views.filter(has_watched);
    watched
        .min_by_key(|view| view.outage.duration_ms)
        .unwrap_or(pause)
}

fn witness<'a>(name: &'a str, record: &AvailabilityRecord, now_ms: u64) -> Witness<'a> {
    let own_now_ms = record.now_unix_ms;
    let shift = |unix_ms: u64| {
        if unix_ms == OPEN || own_now_ms.abs_diff(now_ms) < SKEW_MIN_MS {
            return unix_ms;
        }
        unix_ms.saturating_add(now_ms).saturating_sub(own_now_ms)
    };

    let span = |gap: &Gap| {
        let end_ms = shift(gap.end_ms);
        let start_ms = if gap.reason.is_untimed() {
            end_ms.min(now_ms).saturating_sub(UNTIMED_MS)
        } else {
            shift(gap.start_ms)
        };
        Span {
            period: (start_ms, end_ms),
            gap: gap.clone(),
        }
    };

    let since_ms = match record.since_unix_ms {
        None => OPEN,
        // The clocks have moved backward.
        Some(since_ms) if since_ms > own_now_ms.saturating_add(SKEW_MIN_MS) => 0,
        Some(since_ms) => shift(since_ms),
    };
    Witness {
        name,
        since_ms,
        spans: record.gaps.iter().map(span).collect(),
    }
}

fn to_span(pause: &Pause) -> Span {
    let outage = &pause.outage;
    let end_ms = pause.end_unix_ms;
    let length_ms = outage.duration_ms.unwrap_or(UNTIMED_MS);

    let reason = match &outage.cause {
        cause
            if outage.duration_ms.is_none() || matches!(cause, OutageCause::AllStopped { .. }) =>
        {
            Reason::Stopped {
                was_shutdown: cause.is_shutdown(),
                is_timed: outage.duration_ms.is_some(),
            }
        }
        cause => Reason::from_cause(cause),
    };
    Span {
        period: (end_ms.saturating_sub(length_ms), end_ms),
        gap: Gap {
            start_ms: outage.start_unix_ms,
            end_ms,
            terms: (0, pause.term.unwrap_or(0)),
            reason,
        },
    }
}
