//! Nothing is missing and nothing is false, in `kvorum status` and in notifications.

use std::collections::BTreeSet;

use crate::statements::ledger::{Finding, Invariant, Ledger};
use crate::statements::rules::{Condition, MARGIN, NOTIFY_LATEST};
use crate::statements::said::{HOSTS_MAX, Notification, Span, name};

/// A working member has a status.
pub(super) fn missing_statuses(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for sample in &ledger.samples {
        if sample.status.is_null() && ledger.was_working(sample.host, sample.span) {
            let time = sample.span.start;
            findings.push(Invariant::NothingMissing.violated("no status", time, sample.describe()));
        }
    }

    findings
}

pub(super) fn missing_alerts(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for period in &ledger.periods {
        let condition = period.condition;
        for sample in &ledger.samples {
            let span = sample.span;
            let can_know = ledger.was_working(sample.host, span)
                && (condition == Condition::NoQuorum || ledger.had_quorum(span));
            if !period.is_due(span) || !can_know {
                continue;
            }

            let alerts = sample.alerts();
            if !alerts.iter().any(|alert| period.is_reported_by(alert)) {
                let age = span.start - period.span.start;
                let detail = format!("after {age:.0} s of {condition:?}, {}", sample.describe());
                let topic = format!("status of {condition:?}");
                findings.push(Invariant::NothingMissing.violated(&topic, span.start, detail));
            }
        }
    }

    findings
}

/// At the end of a long condition, the webhook must have an alert for it that has not been resolved.
pub(super) fn missing_notifications(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for period in &ledger.periods {
        let condition = period.condition;
        let end = period.span.end;
        let delay = Span::at(end).reaching_back(condition.rule().notify);
        let can_send = if condition == Condition::NoQuorum {
            !ledger.held(&[Condition::Stall], delay.reaching_back(MARGIN))
        } else {
            ledger.had_quorum(delay)
        };
        if end.is_infinite() || !period.is_due(delay) || !can_send {
            continue;
        }

        let alerts = ledger.notified_alerts(end);
        if !alerts.iter().any(|alert| period.is_reported_by(alert)) {
            let age = period.span.seconds();
            let detail =
                format!("after {age:.0} s of {condition:?}, the webhook has no alert for it");
            let topic = format!("notification of {condition:?}");
            findings.push(Invariant::NothingMissing.violated(&topic, end, detail));
        }
    }

    findings
}

pub(super) fn false_alerts(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for sample in (1..=HOSTS_MAX).flat_map(|host| ledger.samples_of(host)) {
        for alert in sample.alerts() {
            if !ledger.explains(&alert, sample.span) {
                let detail = format!("nothing explains this on {}: {alert:?}", name(sample.host));
                let topic = format!("status {}", alert.name);
                findings.push(Invariant::NothingFalse.violated(&topic, sample.span.start, detail));
            }
        }
    }

    findings
}

pub(super) fn false_notifications(ledger: &Ledger) -> Vec<Finding> {
    let mut findings = Vec::new();
    for notification in ledger.notifications() {
        let time = notification.time;
        let alert = &notification.alert;
        let span = Span::at(time).reaching_back(NOTIFY_LATEST);

        if !notification.is_resolved && !ledger.explains(alert, span) {
            let detail = format!("nothing explains this notification: {alert:?}");
            let topic = format!("notification {}", alert.name);
            findings.push(Invariant::NothingFalse.violated(&topic, time, detail));
        }
    }

    findings
}

/// An outage is notified once: by an alert while it lasts, or else after its end.
pub(super) fn repeated_outage_notifications(ledger: &Ledger) -> Vec<Finding> {
    let is_about_site = |notification: &&Notification| {
        let subject = &notification.alert.subject;
        !notification.is_resolved && (1..=HOSTS_MAX).all(|host| *subject != name(host))
    };
    let notifications = ledger.notifications();

    let mut findings = Vec::new();
    for period in &ledger.periods {
        if !matches!(period.condition, Condition::NoQuorum | Condition::Blackout) {
            continue;
        }

        let span = Span::new(period.span.start, period.span.end + NOTIFY_LATEST);
        let ids: BTreeSet<&str> = notifications
            .iter()
            .filter(is_about_site)
            .filter(|notification| span.contains(Span::at(notification.time)))
            .map(|notification| notification.id.as_str())
            .collect();
        if ids.len() > 1 {
            let detail = format!("one {:?} has the notifications {ids:?}", period.condition);
            findings.push(Invariant::NothingFalse.violated("repeated outage", span.start, detail));
        }
    }

    findings
}
