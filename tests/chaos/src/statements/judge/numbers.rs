//! Times and durations agree with the ledger, and with what the client saw.

use serde_json::Value;

use crate::model::HostId;
use crate::statements::ledger::{Finding, Invariant, Ledger, Period};
use crate::statements::rules::{
    BLACKOUT_TOLERANCE, Condition, DOWNTIME_TOLERANCE, OUTAGE_MIN, OUTAGE_TOLERANCE, Seconds,
};
use crate::statements::said::{HOSTS_MAX, Sample, Span, items, name, seconds_of, series};

/// Checks the outages and the downtime in the last status of each host.
pub(super) fn availability(ledger: &Ledger) -> Vec<Finding> {
    if ledger.has_shifted_clock {
        return Vec::new();
    }

    let mut findings = Vec::new();
    for reporter in 1..=HOSTS_MAX {
        let Some(sample) = ledger.samples_of(reporter).pop() else {
            continue;
        };

        findings.extend(missing_outages(ledger, sample));
        findings.extend(false_outages(ledger, sample));
        for host in 1..=HOSTS_MAX {
            findings.extend(missing_downtime(ledger, sample, host));
            findings.extend(false_downtime(ledger, sample, host));
        }
    }

    findings
}

fn outages(sample: &Sample) -> &[Value] {
    items(&sample.status["availability"]["outages"])
}

fn outage_span(outage: &Value) -> Span {
    let start = seconds_of(&outage["start_unix_ms"]).unwrap_or_default();
    let duration = seconds_of(&outage["duration_ms"]).unwrap_or_default();
    Span::new(start, start + duration)
}

fn outage_tolerance(outage: &Value) -> Seconds {
    if outage["cause"]["kind"] == "all_stopped" {
        BLACKOUT_TOLERANCE
    } else {
        OUTAGE_TOLERANCE
    }
}

/// Returns `true` if a period had ended before the sample, and was long enough to be listed.
fn must_be_listed(period: &Period, sample: &Sample) -> bool {
    period.span.seconds() >= OUTAGE_MIN && period.span.end < sample.span.start
}

/// Each long outage is listed once, with its start, duration and cause.
fn missing_outages(ledger: &Ledger, sample: &Sample) -> Vec<Finding> {
    let mut findings = Vec::new();
    for period in &ledger.periods {
        let condition = period.condition;
        let kind = match condition {
            Condition::Blackout => "all_stopped",
            Condition::NoQuorum => "no_quorum",
            _ => continue,
        };
        let gap = ledger.gap_around(period.span.middle());
        let Some(gap) = gap.filter(|_| must_be_listed(period, sample)) else {
            continue;
        };

        let listed: Vec<&Value> = outages(sample)
            .iter()
            .filter(|outage| outage_span(outage).overlaps(period.span))
            .collect();
        let invariant = match listed.as_slice() {
            [] => Invariant::NothingMissing,
            [outage] if !agrees_with_gap(outage, gap) => Invariant::Numbers,
            [outage] if !has_cause(outage, kind) => Invariant::Advice,
            [_] => continue,
            _ => Invariant::Numbers,
        };

        let detail = format!(
            "the client saw a {condition:?} of {:.0} s from {:.0}, but {} lists {}",
            gap.seconds(),
            gap.start,
            name(sample.host),
            sample.status["availability"]["outages"]
        );
        findings.push(invariant.violated("outage", period.span.start, detail));
    }

    findings
}

fn agrees_with_gap(outage: &Value, gap: Span) -> bool {
    let span = outage_span(outage);
    let tolerance = outage_tolerance(outage);
    outage["is_ongoing"] == false
        && (span.start - gap.start).abs() <= tolerance
        && (span.seconds() - gap.seconds()).abs() <= tolerance
}

/// The scenarios cause an outage by killing members, never by shutting them down.
fn has_cause(outage: &Value, kind: &str) -> bool {
    outage["cause"]["kind"] == kind && outage["cause"]["was_shutdown"] != true
}

/// No outage is longer than the time for which the client could not write.
fn false_outages(ledger: &Ledger, sample: &Sample) -> Vec<Finding> {
    let mut findings = Vec::new();
    for outage in outages(sample) {
        let span = outage_span(outage);
        let gap = ledger.gap_around(span.middle()).map(Span::seconds);

        if gap.is_none_or(|gap| span.seconds() > gap + outage_tolerance(outage)) {
            let reporter = name(sample.host);
            let detail =
                format!("{reporter} lists {outage}, but the client's pause was {gap:.0?} s");
            findings.push(Invariant::NothingFalse.violated("outage", span.start, detail));
        }
    }

    findings
}

/// Returns what a status says about the availability of a host.
fn host_record(sample: &Sample, host: HostId) -> Option<&Value> {
    let hosts = items(&sample.status["availability"]["hosts"]);
    hosts.iter().find(|record| record["name"] == name(host))
}

fn downtime(sample: &Sample, host: HostId) -> Vec<Span> {
    let Some(record) = host_record(sample, host) else {
        return Vec::new();
    };

    let span = |down: &Value| {
        let start = seconds_of(&down["start_unix_ms"])?;
        let end = seconds_of(&down["end_unix_ms"]).unwrap_or(sample.span.end);
        Some(Span::new(start, end))
    };
    items(&record["down"]).iter().filter_map(span).collect()
}

/// Returns the number of seconds of `span` that overlap none of `covers`.
fn uncovered_seconds(span: Span, covers: &[Span]) -> Seconds {
    // A reported time may be far off, and no scenario takes an hour.
    let count = span.seconds().clamp(0.0, 3600.0) as u32;
    let times = (0..count).map(|second| Span::at(span.start + f64::from(second)));
    let uncovered = times.filter(|time| !covers.iter().any(|cover| cover.contains(*time)));
    uncovered.count() as f64
}

/// A host that was down while the others had a quorum has that on its record, even after it has been replaced.
fn missing_downtime(ledger: &Ledger, sample: &Sample, host: HostId) -> Vec<Finding> {
    let listed = downtime(sample, host);

    let mut findings = Vec::new();
    for period in &ledger.periods {
        if period.condition == Condition::Down(host)
            && must_be_listed(period, sample)
            && ledger.had_quorum(period.span)
            && uncovered_seconds(period.span, &listed) > DOWNTIME_TOLERANCE
        {
            let detail = format!(
                "{} was down for {:.0} s from {:.0}, but {} lists {listed:.0?}",
                name(host),
                period.span.seconds(),
                period.span.start,
                name(sample.host)
            );
            findings.push(Invariant::NothingMissing.violated(
                "downtime",
                period.span.start,
                detail,
            ));
        }
    }

    findings
}

/// A host's record starts no earlier than its first boot, and has no downtime while the host worked.
fn false_downtime(ledger: &Ledger, sample: &Sample, host: HostId) -> Vec<Finding> {
    let spans_of = |conditions: &[Condition]| -> Vec<Span> {
        let periods = ledger.periods.iter();
        let matching = periods.filter(|period| conditions.contains(&period.condition));
        matching.map(|period| period.span).collect()
    };
    let reporter = name(sample.host);

    let mut findings = Vec::new();
    let since = host_record(sample, host).and_then(|record| seconds_of(&record["since_unix_ms"]));
    let boots = spans_of(&[Condition::Starting(host)]);
    if let (Some(since), Some(boot)) = (since, boots.first())
        && since < boot.start - DOWNTIME_TOLERANCE
    {
        let early = boot.start - since;
        let detail = format!(
            "{reporter} lists {} from {early:.0} s before its first boot",
            name(host)
        );
        findings.push(Invariant::Numbers.violated("member since", boot.start, detail));
    }

    let absences = spans_of(&[
        Condition::Down(host),
        Condition::Starting(host),
        Condition::NotVoting(host),
        Condition::NoQuorum,
        Condition::Stall,
    ]);
    for span in downtime(sample, host) {
        let excess = uncovered_seconds(span, &absences);
        if excess > DOWNTIME_TOLERANCE {
            let detail = format!(
                "{reporter} lists {} as down for {excess:.0} s in which it worked",
                name(host)
            );
            findings.push(Invariant::NothingFalse.violated("downtime", span.start, detail));
        }
    }

    findings
}

/// A member without a quorum lists the outage while it lasts.
pub(super) fn ongoing_outages(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for period in &ledger.periods {
        let overdue = Span::new(period.span.start + OUTAGE_MIN, period.span.end);
        for sample in &ledger.samples {
            if period.condition == Condition::NoQuorum
                && overdue.contains(sample.span)
                && ledger.was_working(sample.host, sample.span)
                && outages(sample)
                    .iter()
                    .all(|outage| outage["is_ongoing"] != true)
            {
                let detail = format!(
                    "without a quorum, {} lists no ongoing outage",
                    name(sample.host)
                );
                let time = sample.span.start;
                findings.push(Invariant::NothingMissing.violated("ongoing outage", time, detail));
            }
        }
    }

    findings
}

/// Once a backup has been verified, the leader does not export the time of the last one as zero, which alerting rules
/// would take for 1970. A new leader needs a moment, so that counts only if its next sample has it too.
pub(super) fn backup_times(ledger: &Ledger) -> Vec<Finding> {
    let exported = |sample: &Sample| {
        let metric = "kvorum_backup_last_verified_timestamp_seconds";
        series(&sample.metrics, metric, "")
            .pop()
            .map(|(_, time)| time)
    };
    let mut samples = ledger.samples.iter();
    let Some(first) = samples.find(|sample| exported(sample) > Some(0.0)) else {
        return Vec::new();
    };

    let mut findings = Vec::new();
    for host in 1..=HOSTS_MAX {
        let mut was_zero = false;
        for sample in ledger.samples_of(host) {
            let is_zero = sample.span.start > first.span.end
                && sample.status["raft"]["is_leader"] == true
                && exported(sample).is_some_and(|time| time < 1.0);
            if is_zero && was_zero {
                let detail = format!(
                    "the leader {} exports 0 as the time of the last backup",
                    name(host)
                );
                findings.push(Invariant::Numbers.violated(
                    "backup time",
                    sample.span.start,
                    detail,
                ));
            }
            was_zero = is_zero;
        }
    }

    findings
}
