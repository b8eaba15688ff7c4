//! There is one verdict: the summary, the exit code, the metrics and the heartbeat follow the checks.

use std::collections::BTreeSet;

use serde_json::json;

use crate::statements::ledger::{Finding, Invariant, Ledger};
use crate::statements::rules::{Condition, Level, MARGIN, PING_INTERVAL};
use crate::statements::said::{Alert, HOSTS_MAX, Sample, Span, level_of, name, series};

/// The summary has the severity of the worst check, and the exit code says whether that is a warning or worse.
pub(super) fn summaries(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for sample in (1..=HOSTS_MAX).flat_map(|host| ledger.samples_of(host)) {
        let alerts = sample.alerts();
        let worst = alerts.iter().map(|alert| alert.level).max();
        let stated = level_of(&sample.status["health"]["severity"]);

        // A check that was critical when it was last evaluated may still count as such.
        let has_outdated = alerts.iter().any(|alert| !alert.is_current);
        let is_summary_right = stated == worst || (has_outdated && stated > worst);

        if !is_summary_right || sample.exit_code != Some(i32::from(worst.is_some())) {
            let detail = format!("the worst check is {worst:?}, but {}", sample.describe());
            findings.push(Invariant::OneVerdict.violated("summary", sample.span.start, detail));
        }
    }

    findings
}

/// The metrics are read a moment after the status, so a difference counts only if the next sample has it too.
pub(super) fn gauges(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for host in 1..=HOSTS_MAX {
        let mut previous = BTreeSet::new();
        for sample in ledger.samples_of(host) {
            let differences = gauge_differences(sample);
            for difference in differences.intersection(&previous) {
                let detail = format!("on {}, {difference}", name(host));
                let time = sample.span.start;
                findings.push(Invariant::OneVerdict.violated(difference, time, detail));
            }
            previous = differences;
        }
    }

    findings
}

fn gauge_differences(sample: &Sample) -> BTreeSet<String> {
    let alerts = sample.alerts();
    let gauges = series(&sample.metrics, "kvorum_health_check_status", "check");
    let number = |level: Level| f64::from(level as u8);

    let mut differences = BTreeSet::new();
    for alert in alerts.iter().filter(|alert| alert.is_current) {
        let is_exported = gauges
            .iter()
            .any(|(check, value)| *check == alert.name && *value >= number(alert.level));
        if !is_exported {
            differences.insert(format!(
                "{} fails in the status, but not in the metrics",
                alert.name
            ));
        }
    }

    for (check, value) in &gauges {
        if *value >= number(Level::Warning) && alerts.iter().all(|alert| alert.name != *check) {
            differences.insert(format!(
                "{check} fails in the metrics, but not in the status"
            ));
        }
    }

    differences
}

/// A heartbeat reports a failure exactly if a condition is critical, and a member without a quorum sends none.
pub(super) fn wrong_heartbeats(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for message in &ledger.messages {
        let Some((host, is_failure)) = message.ping() else {
            continue;
        };
        let span = Span::at(message.time);

        let critical = ledger
            .periods
            .iter()
            .find(|period| period.condition.rule().level == Level::Critical && period.is_due(span));
        let is_wrong = if let Some(period) = critical {
            ledger.was_working(host, span)
                && (!is_failure || period.condition == Condition::NoQuorum)
        } else {
            let alert = Alert::new(&json!({"detail": message.body}), Level::Critical);
            is_failure && !ledger.was_starting(host, span) && !ledger.explains(&alert, span)
        };

        if is_wrong {
            let condition = critical.map(|period| period.condition);
            let detail = format!(
                "the critical condition is {condition:?}, but the heartbeat is {message:?}"
            );
            findings.push(Invariant::OneVerdict.violated("wrong heartbeat", message.time, detail));
        }
    }

    findings
}

/// A member with a quorum sends heartbeats, even while it warns.
pub(super) fn missing_heartbeats(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for sample in &ledger.samples {
        let host = sample.host;
        let span = sample.span.reaching_back(PING_INTERVAL + MARGIN);
        let has_ping = ledger.messages.iter().any(|message| {
            let sender = message.ping().map(|(sender, _)| sender);
            sender == Some(host) && span.contains(Span::at(message.time))
        });

        if !has_ping && ledger.was_working(host, span) && ledger.had_quorum(span) {
            let detail = format!(
                "{} has sent no heartbeat for {:.0} s",
                name(host),
                span.seconds()
            );
            findings.push(Invariant::OneVerdict.violated("missing heartbeat", span.end, detail));
        }
    }

    findings
}
