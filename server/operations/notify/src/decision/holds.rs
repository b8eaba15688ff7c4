//! Hold times: how long a check must fail before it is reported, and pass before it is resolved.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kvorum_admin_api::health::{CheckName, CheckSeverity, HealthCheck, is_passing};
use kvorum_admin_api::notifications::{AlertChange, AlertEvent};

use super::ledger::{Alert, Ledger};
use super::observation::{Observation, Role, shorten};

const FIRE_HOLD_MS: u64 = 15_000;
const RESOLVE_HOLD_MS: u64 = 20_000;
/// Hold times of the resolution after the third, and after further firings in a row.
const FLAPPING_HOLDS_MS: [u64; 2] = [5 * 60_000, 30 * 60_000];
/// A due change waits at most this long for others that are about to become due.
const BATCH_WINDOW_MS: u64 = 5_000;
/// The error rate covers the last minute, so it includes the requests that failed in an outage that has just ended.
const AFTERMATH_MS: u64 = 60_000;
/// Longer gaps between observations, such as a pause of the process, count only this much.
const STEP_MS_MAX: u64 = 2_000;

/// Further changes follow in the next notification.
const CHANGES_MAX: usize = 12;
/// Further checks are reported when others resolve. This bounds the size of the record.
const ACTIVE_MAX: usize = 48;
const TITLE_BYTES_MAX: usize = 80;
const DETAIL_BYTES_MAX: usize = 600;

/// Name and subject of a check.
type Key = (CheckName, String);

/// Timers of one check. The first two run backward while it does not fail, so that a check that fails most of the time
/// is reported, and one that fails briefly is not.
#[derive(Clone, Copy, Debug, Default)]
struct Timers {
    failing_ms: u64,
    critical_ms: u64,
    /// Time for which it has passed without interruption.
    passing_ms: u64,
}

/// Timers of all failing and reported checks. Every member keeps them, so a new leader does not start over.
#[derive(Debug, Default)]
pub(super) struct Holds {
    timers: BTreeMap<Key, Timers>,
    observed_ms: Option<u64>,
    /// Since when a due change has waited for others.
    batching_since_ms: Option<u64>,
    /// Until when the error rate is a consequence of a reported outage.
    aftermath_until_ms: u64,
}

impl Holds {
    /// Advances the timers, and returns the changes that this member must report now, most urgent first.
    pub(super) fn observe(&mut self, ledger: &Ledger, seen: &Observation<'_>) -> Vec<AlertChange> {
        let previous_ms = self.observed_ms.replace(seen.now_ms).unwrap_or(seen.now_ms);
        let step_ms = seen.now_ms.saturating_sub(previous_ms).min(STEP_MS_MAX);

        let failing = failing_checks(seen);
        let active = active_alerts(ledger);
        for key in failing.keys().chain(active.keys()) {
            self.timers.entry(key.clone()).or_default();
        }

        if active.keys().any(|(name, _)| *name == CheckName::Quorum) {
            self.aftermath_until_ms = seen.now_ms + AFTERMATH_MS;
        }
        let is_aftermath = seen.now_ms < self.aftermath_until_ms;

        let mut due = Vec::new();
        let mut is_more_coming = false;
        let mut free = ACTIVE_MAX.saturating_sub(active.len());
        self.timers.retain(|key, timers| {
            let (check, alert) = (failing.get(key).copied(), active.get(key).copied());
            let hold_ms = fire_hold_ms(key.0, seen);
            timers.advance(check, passes(key, seen), step_ms, hold_ms);

            let is_inhibited = is_aftermath && key.0 == CheckName::ErrorRate && alert.is_none();
            let next = next_change(key, *timers, check, alert, seen).filter(|_| !is_inhibited);
            match next.filter(|_| may_report(key.0, seen)) {
                Some((0, change)) if alert.is_some() || key.0 == CheckName::Quorum => {
                    due.push(change)
                }
                Some((0, change)) if free > 0 => {
                    free -= 1;
                    due.push(change);
                }
                Some((1..=BATCH_WINDOW_MS, _)) => is_more_coming = true,
                _ => {}
            }
            check.is_some() || alert.is_some() || timers.failing_ms > 0
        });

        if !due.is_empty() && is_more_coming {
            let since_ms = *self.batching_since_ms.get_or_insert(seen.now_ms);
            if seen.now_ms < since_ms + BATCH_WINDOW_MS {
                return Vec::new();
            }
        }

        self.batching_since_ms = None;
        due.sort_by_key(|change| {
            (
                change.event == AlertEvent::Resolved,
                Reverse(change.severity),
            )
        });
        due.truncate(CHANGES_MAX);
        due
    }
}

impl Timers {
    fn advance(&mut self, check: Option<&HealthCheck>, passes: bool, step_ms: u64, hold_ms: u64) {
        let run = |timer_ms: u64, is_forward: bool| {
            if is_forward {
                (timer_ms + step_ms).min(hold_ms)
            } else {
                timer_ms.saturating_sub(step_ms)
            }
        };

        let is_critical = check.is_some_and(|check| check.severity == CheckSeverity::Critical);
        self.failing_ms = run(self.failing_ms, check.is_some());
        self.critical_ms = run(self.critical_ms, is_critical);
        self.passing_ms = if passes { self.passing_ms + step_ms } else { 0 };
    }
}

/// A replacement leaves the cluster healthy, but only a person can tell whether it was expected.
fn is_notified(check: &HealthCheck) -> bool {
    check.severity.is_alert() || check.name == CheckName::MemberReplaced
}

/// Returns the failing checks. `no-leader` and `writes-failing` count as `quorum`, because one outage can alternate
/// between them. It is the only check that counts without a quorum: the others are then consequences, or outdated.
fn failing_checks<'a>(seen: &Observation<'a>) -> BTreeMap<Key, &'a HealthCheck> {
    let mut failing = BTreeMap::new();
    for check in seen.checks.iter().filter(|check| is_notified(check)) {
        let key = match (check.name, seen.role.has_quorum()) {
            (CheckName::Quorum | CheckName::NoLeader | CheckName::WritesFailing, false) => {
                (CheckName::Quorum, String::new())
            }
            (CheckName::Quorum | CheckName::NoLeader | CheckName::WritesFailing, true)
            | (_, false) => continue,
            (name, true) => (name, shorten(&check.subject, TITLE_BYTES_MAX)),
        };
        failing.entry(key).or_insert(check);
    }

    failing
}

/// Returns the active alerts, except those of checks that this version does not have.
fn active_alerts(ledger: &Ledger) -> BTreeMap<Key, &Alert> {
    let active = ledger.alerts.iter().filter(|alert| alert.is_active());
    let keyed = active.filter_map(|alert| {
        let name = CheckName::from_name(&alert.check)?;
        Some(((name, alert.subject.clone()), alert))
    });
    keyed.collect()
}

fn passes((name, subject): &Key, seen: &Observation<'_>) -> bool {
    if !seen.role.has_quorum() || *name == CheckName::Quorum {
        return seen.role.has_quorum();
    }

    let listed = seen
        .checks
        .iter()
        .find(|check| check.name == *name && shorten(&check.subject, TITLE_BYTES_MAX) == *subject);
    match listed {
        // A host is not back until it votes, even if its join is no reason for a warning.
        Some(_) if *name == CheckName::MemberDown => false,
        Some(check) => check.severity == CheckSeverity::Advice && !is_notified(check),
        None => is_passing(seen.checks, *name, subject),
    }
}

fn may_report(name: CheckName, seen: &Observation<'_>) -> bool {
    match seen.role {
        Role::Leader => true,
        Role::Follower => false,
        Role::NoQuorum { is_sender } => is_sender && name == CheckName::Quorum,
    }
}

fn fire_hold_ms(name: CheckName, seen: &Observation<'_>) -> u64 {
    match name {
        // Long enough for several elections.
        CheckName::Quorum => seen
            .election_timeout_ms
            .saturating_mul(10)
            .clamp(3_000, 30_000),
        _ => FIRE_HOLD_MS,
    }
}

fn resolve_hold_ms(name: CheckName, flaps: u32, seen: &Observation<'_>) -> u64 {
    match flaps {
        0 | 1 if name == CheckName::Quorum => (fire_hold_ms(name, seen) * 2).min(RESOLVE_HOLD_MS),
        0 | 1 => RESOLVE_HOLD_MS,
        2 => FLAPPING_HOLDS_MS[0],
        _ => FLAPPING_HOLDS_MS[1],
    }
}

/// Returns the change that follows if the check stays as it is, and the time until then.
fn next_change(
    (name, subject): &Key,
    timers: Timers,
    check: Option<&HealthCheck>,
    alert: Option<&Alert>,
    seen: &Observation<'_>,
) -> Option<(u64, AlertChange)> {
    let Some(check) = check else {
        let alert = alert.filter(|_| timers.passing_ms > 0)?;
        let change = AlertChange {
            event: AlertEvent::Resolved,
            check: alert.check.clone(),
            subject: alert.subject.clone(),
            severity: alert.severity,
            title: alert.title.clone(),
            detail: String::new(),
            since_unix_ms: alert.since_unix_ms,
        };
        let hold_ms = resolve_hold_ms(*name, alert.flaps, seen);
        return Some((hold_ms.saturating_sub(timers.passing_ms), change));
    };

    let (event, elapsed_ms) = match alert {
        None => (AlertEvent::Firing, timers.failing_ms),
        // The first channel gets the alerts that are already active.
        Some(alert) if !alert.is_sent && !seen.channels.is_empty() => {
            (AlertEvent::Firing, timers.failing_ms)
        }
        Some(alert) if check.severity > alert.severity => {
            (AlertEvent::Escalated, timers.critical_ms)
        }
        Some(_) => return None,
    };
    let change = AlertChange {
        event,
        check: name.as_str().to_owned(),
        subject: subject.clone(),
        severity: check.severity,
        title: shorten(&check.title, TITLE_BYTES_MAX),
        detail: shorten(&check.detail, DETAIL_BYTES_MAX),
        since_unix_ms: alert.map_or(check.since_unix_ms, |alert| alert.since_unix_ms),
    };
    Some((fire_hold_ms(*name, seen).saturating_sub(elapsed_ms), change))
}
