//! The rule: **the cluster was down while no member of a majority saw it work, or while a member knew that nothing commits.**
//!
//! A cluster that works has a majority that sees it work, and any two majorities share a member. A member that has dropped
//! its gaps vouches for their time, so no outage is found again after it has been recorded.

use kvorum_admin_api::availability::Outage;
use kvorum_types::Timestamp;

use super::cause;
use super::record::{
    AvailabilityRecord, OPEN, OUTAGE_MIN_MS, Pause, Period, Reason, UNKNOWN, is_outage,
};
use super::witness::{Span, Witness, witnesses};

/// Time after its end at which no member can extend an outage any more, in milliseconds.
const SETTLING_MS: u64 = 5000;
/// Time for which the record waits for a voter that alone knows the cause, in milliseconds. Hosts boot at different speeds.
const WITNESS_TIMEOUT_MS: u64 = 60_000;

/// The responses to one query of all voters.
#[derive(Clone, Debug)]
pub struct Testimony {
    /// Name and record of each voter that has responded.
    pub records: Vec<(String, AvailabilityRecord)>,
    /// Number of all voters.
    pub voters: usize,
    /// Time of the query.
    pub now: Timestamp,
}

impl Testimony {
    /// Returns `true` if a majority of the voters has responded.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.records.len() > self.voters / 2
    }
}

/// The pauses of the cluster that are not recorded yet, each list oldest first.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Those that are ready to be recorded.
    pub finished: Vec<Pause>,
    /// Those that may still change. The last one may be ongoing.
    pub pending: Vec<Pause>,
    /// Once `finished` is recorded, no gap that has ended by this time is needed. `None` without a majority.
    pub settled_until: Option<Timestamp>,
}

/// Applies the rule. Without a majority it finds no outage that has ended, and an ongoing one is unconfirmed.
#[must_use]
pub fn find_outages(testimony: &Testimony, recorded: &[Pause]) -> Findings {
    let now_ms = testimony.now.unsigned_ms();
    let witnesses = witnesses(&testimony.records, recorded, now_ms);

    let mut findings = Findings::default();
    let mut settled_ms = now_ms.saturating_sub(SETTLING_MS);
    for period in down_periods(&witnesses, now_ms) {
        // A member that was killed before its first observation has only its gap, which may begin after those of the others.
        let knows_period = |witness: &&Witness<'_>| {
            let mut spans = witness.spans.iter();
            witness.since_ms <= period.0 || spans.any(|span| span.overlap_ms(period) > 0)
        };
        let present = Vec::from_iter(witnesses.iter().filter(knows_period));

        if period.1 == OPEN {
            findings
                .pending
                .extend(ongoing(&present, period.0, testimony));
            settled_ms = settled_ms.min(period.0);
        } else if testimony.has_majority() && !is_recorded(period, recorded) {
            let (pause, waits_for_witness) = ended(&present, period, testimony);
            if waits_for_witness || now_ms.saturating_sub(period.1) < SETTLING_MS {
                findings.pending.push(pause);
                settled_ms = settled_ms.min(period.0);
            } else {
                findings.finished.push(pause);
            }
        }
    }

    findings.settled_until = testimony
        .has_majority()
        .then(|| Timestamp::from_unsigned_ms(settled_ms));
    findings
}

/// Returns the periods in which the cluster was down, however short, oldest first.
fn down_periods(witnesses: &[Witness<'_>], now_ms: u64) -> Vec<Period> {
    let spans = || witnesses.iter().flat_map(|witness| &witness.spans);
    let is_down = |unix_ms: u64| {
        let mut gaps = spans().filter(|span| span.contains(unix_ms)).peekable();
        let is_vouched = witnesses.iter().any(|witness| witness.vouches_for(unix_ms));
        (gaps.peek().is_some() && !is_vouched) || gaps.any(|span| span.gap.reason == Reason::Stuck)
    };

    let mut bounds = Vec::from_iter(spans().flat_map(|span| [span.period.0, span.period.1]));
    bounds.extend(witnesses.iter().map(|witness| witness.since_ms));
    bounds.sort_unstable();
    bounds.dedup();

    let mut periods: Vec<Period> = Vec::new();
    for (&start, &end) in bounds.iter().zip(bounds.iter().skip(1)) {
        if !is_down(start) {
            continue;
        }

        match periods.last_mut() {
            Some(last) if last.1 == start => last.1 = end,
            _ => periods.push((start, end)),
        }
    }

    // Gaps from before the clocks moved backward lie in the future.
    periods.retain(|(start, _)| *start <= now_ms);
    periods
}

/// Returns `true` if another member has just recorded this period, and the gaps are not dropped yet.
fn is_recorded((start, end): Period, recorded: &[Pause]) -> bool {
    recorded.iter().any(|known| {
        let length_ms = known.outage.duration_ms.unwrap_or(0);
        let overlaps =
            known.end_unix_ms.saturating_sub(length_ms) <= end && start < known.end_unix_ms;
        // A brief pause is not listed, so it cannot stand for an outage that it touches.
        overlaps && !(known.is_brief && is_outage(end - start))
    })
}

/// Describes a period that has ended. The flag is `true` while a voter that has not responded may know its cause.
fn ended(witnesses: &[&Witness<'_>], period: Period, testimony: &Testimony) -> (Pause, bool) {
    let mut pause = measure(witnesses, period);
    let age_ms = testimony.now.unsigned_ms().saturating_sub(period.1);
    let mut waits_for_witness = false;

    pause.outage.cause = match cause::common_stop(witnesses, period) {
        // A stop of all members is listed however short it was, because nothing else shows it.
        Some(cause) if witnesses.len() == testimony.voters => {
            pause.is_brief = false;
            pause.outage.is_upper_bound = !cause.is_shutdown();
            cause::lost_majority(witnesses, period).unwrap_or(cause)
        }
        Some(_) if testimony.records.len() < testimony.voters && age_ms < WITNESS_TIMEOUT_MS => {
            waits_for_witness = true;
            UNKNOWN
        }
        Some(_) => cause::blame(witnesses),
        None => cause::of_finished(witnesses, period, testimony.voters),
    };
    (pause, waits_for_witness)
}

/// Describes the current outage, once a running member has seen it for long enough.
fn ongoing(witnesses: &[&Witness<'_>], start_ms: u64, testimony: &Testimony) -> Option<Pause> {
    let now_ms = testimony.now.unsigned_ms();
    let running_since = |witness: &&Witness<'_>| {
        let stops = witness
            .spans
            .iter()
            .filter(|span| span.gap.reason.is_stop());
        stops.map(|span| span.period.1).fold(start_ms, u64::max)
    };
    let seen_since_ms = witnesses.iter().map(running_since).min()?;
    if now_ms.saturating_sub(seen_since_ms) < OUTAGE_MIN_MS {
        return None;
    }

    let mut pause = measure(witnesses, (start_ms, now_ms));
    pause.term = None;
    pause.outage.is_ongoing = true;
    pause.outage.is_unconfirmed = !testimony.has_majority();
    // The others may have continued after these members had stopped.
    pause.outage.is_upper_bound |= pause.was_stopped;
    pause.outage.cause = cause::of_ongoing(witnesses);
    Some(pause)
}

/// Returns the times and the term of a period, without its cause.
fn measure(witnesses: &[&Witness<'_>], (start, end): Period) -> Pause {
    let spans = || witnesses.iter().flat_map(|witness| &witness.spans);
    let at_start: Vec<&Span> = spans().filter(|span| span.contains(start)).collect();

    let is_untimed = at_start.iter().all(|span| span.gap.reason.is_untimed());
    let last_seen_ms = at_start.iter().map(|span| span.gap.start_ms).max();
    let duration_ms = (!is_untimed).then_some(end - start);

    let term_before = at_start.iter().map(|span| span.gap.terms.0).max();

    // The first to see the cluster work again may have begun its record after the start, and then is not among these.
    let ends = spans()
        .filter(|span| span.period.0 < end)
        .map(|span| span.period.1);
    let first_end = ends.filter(|span_end| *span_end >= end).min();
    let at_end = spans().filter(|span| Some(span.period.1) == first_end);
    let term_after = at_end.map(|span| span.gap.terms.1).max();

    // A member that has crashed may have run beyond its last trace.
    let begins_with_crash = |span: &&Span| span.period.0 == start && span.gap.reason.is_crash();
    Pause {
        end_unix_ms: end,
        term: term_after.filter(|_| term_after > term_before),
        is_brief: duration_ms.is_some_and(|ms| !is_outage(ms)),
        was_stopped: at_start.iter().all(|span| span.gap.reason.is_stop()),
        outage: Outage {
            start_unix_ms: last_seen_ms.filter(|_| is_untimed).unwrap_or(start),
            duration_ms,
            is_upper_bound: at_start.iter().any(begins_with_crash),
            is_ongoing: false,
            is_unconfirmed: false,
            cause: UNKNOWN,
        },
    }
}
