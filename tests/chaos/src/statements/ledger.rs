//! The record of one scenario: what was true, what the client saw, and what kvorum said. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use super::rules::{Condition, Level, MARGIN, ROUTINE_MAX, Seconds};
use super::said::{Alert, Message, Notification, Sample, Span};
use crate::model::HostId;

/// What must hold for the statements of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Invariant {
    /// A condition that outlasts its grace period is reported by every member that can know it.
    NothingMissing,
    /// Every warning has a condition that explains it.
    NothingFalse,
    /// Times, durations and quantiles agree with what the client saw.
    Numbers,
    /// The checks, their summary, the exit code, the metrics, notifications and heartbeats agree.
    OneVerdict,
    /// An observed cause is reported, and the advice ends the condition.
    Advice,
    /// The scenario could be carried out.
    Setup,
}

/// A violation of an invariant.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) invariant: Invariant,
    /// Findings with the same invariant and topic are repetitions.
    pub(super) topic: String,
    pub(super) time: Seconds,
    pub(super) detail: String,
}

impl Invariant {
    pub(super) fn violated(self, topic: &str, time: Seconds, detail: String) -> Finding {
        Finding {
            invariant: self,
            topic: topic.to_owned(),
            time,
            detail,
        }
    }
}

/// A condition, and when it held.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) condition: Condition,
    pub(super) span: Span,
}

impl Period {
    /// Returns `true` if the condition had to be reported throughout `span`.
    pub(super) fn is_due(&self, span: Span) -> bool {
        let start = self.span.start + self.condition.rule().grace + MARGIN;
        Span::new(start, self.span.end).contains(span)
    }

    /// Returns `true` if the alert is an adequate report of the condition.
    pub(super) fn is_reported_by(&self, alert: &Alert) -> bool {
        let host = self.condition.host();
        alert.level >= self.condition.rule().level && host.is_none_or(|host| alert.names(host))
    }

    /// Returns `true` if the condition justifies the alert at some moment of `span`.
    fn explains(&self, alert: &Alert, span: Span) -> bool {
        let rule = self.condition.rule();
        let is_about_it = match self.condition.host() {
            Some(host) => alert.names(host) || !alert.names_a_host(),
            None => self.condition != Condition::SlowSync || alert.name == "slow-disk",
        };

        let routine = if matches!(self.condition, Condition::Starting(_)) {
            ROUTINE_MAX
        } else {
            0.0
        };
        let reportable = Span::new(self.span.start + routine, self.span.end + rule.clear);

        is_about_it
            && alert.level <= rule.level
            && self.span.seconds() >= routine
            && reportable.overlaps(span)
    }
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) periods: Vec<Period>,
    /// Hosts whose server is running and not frozen.
    pub(super) running: BTreeSet<HostId>,
    /// True if a host has had another time than the tester, so that reported times cannot be compared.
    pub(super) has_shifted_clock: bool,
    /// Acknowledged writes, from request to response.
    pub(super) writes: Vec<Span>,
    pub(super) samples: Vec<Sample>,
    pub(super) messages: Vec<Message>,
    /// Findings of the checks that only one scenario makes.
    pub(super) findings: Vec<Finding>,
}

/// What was true.
impl Ledger {
    pub(super) fn record(&mut self, condition: Condition, span: Span) {
        self.periods.push(Period { condition, span });
    }

    /// Starts a period of a condition, unless one lasts.
    pub(super) fn begin(&mut self, condition: Condition, time: Seconds) {
        if !self.holds(condition) {
            self.record(condition, Span::new(time, f64::INFINITY));
        }
    }

    /// Ends the period of a condition, if one lasts.
    pub(super) fn end(&mut self, condition: Condition, time: Seconds) {
        for period in &mut self.periods {
            if period.condition == condition && period.span.end.is_infinite() {
                period.span.end = time;
            }
        }
    }

    pub(super) fn holds(&self, condition: Condition) -> bool {
        self.held(&[condition], Span::at(f64::INFINITY))
    }

    /// Returns `true` if one of the conditions held at some moment of `span`.
    pub(super) fn held(&self, conditions: &[Condition], span: Span) -> bool {
        self.periods
            .iter()
            .any(|period| conditions.contains(&period.condition) && period.span.overlaps(span))
    }

    /// Returns how often the tester's own host has stalled. Any warning is excused then, so many stalls weaken a run.
    pub(super) fn count_stalls(&self) -> usize {
        let periods = self.periods.iter();
        periods
            .filter(|period| period.condition == Condition::Stall)
            .count()
    }

    /// Returns the time after which no condition that has ended may be reported.
    pub(super) fn clear_time(&self) -> Seconds {
        let cleared = |period: &Period| period.span.end + period.condition.rule().clear;
        let times = self.periods.iter().map(cleared);
        times.filter(|time| time.is_finite()).fold(0.0, f64::max)
    }

    pub(super) fn explains(&self, alert: &Alert, span: Span) -> bool {
        self.periods
            .iter()
            .any(|period| period.explains(alert, span))
    }

    /// Returns `true` if a host did not serve clients yet, so that its own statements are not judged.
    pub(super) fn was_starting(&self, host: HostId, span: Span) -> bool {
        let starting = Condition::Starting(host);
        self.held(&[starting], span.reaching_back(starting.rule().clear))
    }

    /// Returns `true` if a host had been working for long enough to know what it can observe.
    pub(super) fn was_working(&self, host: HostId, span: Span) -> bool {
        let impairments = [
            Condition::Down(host),
            Condition::Starting(host),
            Condition::NotVoting(host),
            Condition::Stall,
        ];
        !self.held(&impairments, span.reaching_back(MARGIN))
    }

    /// Returns `true` if the site had had a quorum for long enough to evaluate its checks.
    pub(super) fn had_quorum(&self, span: Span) -> bool {
        let outages = [Condition::NoQuorum, Condition::Blackout, Condition::Stall];
        !self.held(&outages, span.reaching_back(MARGIN))
    }

    /// Returns the interval between the acknowledged writes before and after a time.
    pub(super) fn gap_around(&self, time: Seconds) -> Option<Span> {
        let times = || self.writes.iter().map(|write| write.end);
        let before = times().filter(|end| *end <= time).reduce(f64::max)?;
        let after = times().filter(|end| *end > time).reduce(f64::min)?;
        Some(Span::new(before, after))
    }
}

/// What kvorum said.
impl Ledger {
    /// Returns the samples of a host that have a status, without those from its starts.
    pub(super) fn samples_of(&self, host: HostId) -> Vec<&Sample> {
        let samples = self.samples.iter().filter(|sample| sample.host == host);
        samples
            .filter(|sample| !sample.status.is_null() && !self.was_starting(host, sample.span))
            .collect()
    }

    pub(super) fn notifications(&self) -> Vec<Notification> {
        let messages = self.messages.iter();
        messages.flat_map(Message::notifications).collect()
    }

    /// Returns the alerts that the webhook had received by a time, and that were not resolved by then.
    pub(super) fn notified_alerts(&self, time: Seconds) -> Vec<Alert> {
        let mut active = BTreeMap::new();
        for notification in self.notifications() {
            if notification.time > time {
                break;
            }

            let alert = notification.alert;
            let key = (alert.name.clone(), alert.subject.clone());
            if notification.is_resolved {
                active.remove(&key);
            } else {
                active.insert(key, alert);
            }
        }

        active.into_values().collect()
    }

    /// Returns the notified warnings that await a resolution. An event, which `status` never warns of, has none.
    pub(super) fn unresolved_alerts(&self) -> Vec<Alert> {
        let shown = self.samples.iter().flat_map(Sample::alerts);
        let names: BTreeSet<String> = shown.map(|alert| alert.name).collect();

        let mut alerts = self.notified_alerts(f64::INFINITY);
        alerts.retain(|alert| alert.level >= Level::Warning && names.contains(&alert.name));
        alerts
    }
}

/// The ledger of a scenario, for all of its threads.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    pub(super) fn with<T>(&self, access: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut ledger = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        access(&mut ledger)
    }
}
