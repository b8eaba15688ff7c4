//! Checks of the whole cluster, computed from the local view and the reports of the members.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::MemberId;
use kvorum_admin_api::health::CheckSeverity::{Advice, Unknown, Warning};
use kvorum_admin_api::health::{CheckName, CheckSource, HealthCheck, member_label};
use kvorum_admin_api::quorum::Quorum;
use kvorum_types::Timestamp;

use super::backups::BackupChecks;
use super::cluster_input::ClusterInput;
use super::member_checks::FAILOVER_WINDOW;
use super::membership::{self, MembershipChecks, RESTART_GRACE};
use super::tracker::{Tracker, link};
use super::{availability, memory, space};

/// Number of recent failovers at which the check fails, as in etcd's alert rules, and down to which it keeps failing.
const FAILOVERS_FAIL: usize = 4;
const FAILOVERS_CLEAR: usize = 2;

/// Evaluator of the cluster's checks.
#[derive(Debug, Default)]
pub(super) struct ClusterChecks {
    tracker: Tracker,
    membership: MembershipChecks,
    backups: BackupChecks,
    /// Names of the members at the previous evaluation.
    members: Vec<String>,
    /// See [`availability::silent_voters`].
    silent_since: BTreeMap<MemberId, Timestamp>,
}

impl ClusterChecks {
    /// Returns the time for which the backups were seen failing since they last worked.
    pub(super) const fn backups_failed_for(&self) -> Duration {
        self.backups.failed_for()
    }

    /// Returns all checks that do not pass, most urgent first.
    pub(super) fn evaluate(&mut self, input: &ClusterInput<'_>) -> Vec<HealthCheck> {
        let overview = input.overview;
        let members: Vec<_> = overview.members.iter().map(member_label).collect();
        for member in members.iter().filter(|name| !self.members.contains(name)) {
            self.tracker.add_subject(member);
        }
        self.members = members;

        let mut results = member_results(input);
        results.extend(clock_offset(input));
        results.extend(memory::failover(input, &self.tracker));
        results.extend(input.events.iter().cloned());

        self.membership.observe(input);
        let is_starting = membership::is_starting(input);
        if is_starting && self.tracker.failing(CheckName::Quorum, "").is_some() {
            // The first snapshot has begun late. The wait for it must not remain as a last known alert.
            self.tracker = Tracker::default();
        }

        if Quorum::of(&overview.members).is_met() && input.wait.is_none() && !is_starting {
            results.extend(self.membership.evaluate(input));
            results.extend(availability::links_down(input, |member| {
                self.membership.is_online_for(member, RESTART_GRACE)
            }));
            results.extend(availability::silent_voters(input, &mut self.silent_since));
            results.extend(availability::member_lag(
                overview,
                &self.tracker,
                |member| self.membership.has_lasting_lag(member),
            ));
            results.extend(availability::mixed_versions(overview, &self.tracker));
            results.extend(space::alarms(input));
            results.extend(space::quota(input, &self.tracker));
            results.extend(space::shortened_retention(input));
            results.extend(space::small_disk(input));
            results.extend(frequent_elections(input, &self.tracker));
            results.extend(self.backups.evaluate(input));
            results.extend(input.failing_channels.iter().cloned());
            results.extend(no_notifications(input));
        } else {
            self.backups.suspend();
            self.silent_since.clear();
            results.push(if is_starting {
                HealthCheck::unknown(CheckName::Quorum)
            } else {
                availability::quorum_lost(input)
            });
            results.extend(unknown_checks(|source| source == CheckSource::Quorum));
        }

        let mut checks = self.tracker.update(
            merge_conditions(results),
            Timestamp::from_unsigned_ms(overview.now.unix_ms),
        );
        for check in &mut checks {
            let mut dismissed = input.dismissed.iter();
            check.is_dismissed = check.known_severity() == Some(Advice)
                && check.name.is_dismissible()
                && dismissed.any(|name| name == check.name.as_str());
        }

        checks
    }
}

/// Returns an unknown result for each check whose source is missing.
fn unknown_checks(is_missing: fn(CheckSource) -> bool) -> Vec<HealthCheck> {
    CheckName::ALL
        .into_iter()
        .filter(|name| is_missing(name.source()))
        .map(HealthCheck::unknown)
        .collect()
}

/// Combines the failing results that have the same name and subject, because those identify a check in the console and in
/// notifications. The most severe one supplies the title and the remedy.
fn merge_conditions(mut results: Vec<HealthCheck>) -> Vec<HealthCheck> {
    results.sort_by_key(|check| Reverse(check.severity));

    let mut merged: Vec<HealthCheck> = Vec::new();
    for check in results {
        let same = merged
            .iter_mut()
            .find(|known| known.name == check.name && known.subject == check.subject);
        match same {
            Some(known) if check.severity != Unknown => {
                known.detail = format!("{} {}", known.detail, check.detail);
            }
            _ => merged.push(check),
        }
    }
    merged
}

/// Returns the results of the checks that the members evaluate themselves.
fn member_results(input: &ClusterInput<'_>) -> Vec<HealthCheck> {
    let mut results = Vec::new();
    for member in &input.overview.members {
        let checks = input.report(member).map_or_else(
            || unknown_checks(CheckSource::is_member),
            |report| report.checks.clone(),
        );
        let subject = member_label(member);
        results.extend(checks.into_iter().map(|check| check.about(&subject)));
    }

    // A client presents the same certificate to every member, which is one problem.
    let is_certificate = |check: &mut HealthCheck| check.name == CheckName::ClientCertificate;
    let certificates: Vec<_> = results.extract_if(.., is_certificate).collect();
    let merged = certificates
        .into_iter()
        .reduce(|mut merged, check| {
            if merged.severity == Unknown {
                return check;
            }
            if !merged.detail.contains(&check.detail) {
                merged.detail = format!("{} {}", merged.detail, check.detail);
            }
            merged
        })
        .map(|check| check.about(""));
    results.extend(merged.or_else(|| unused_certificates(input)));
    results
}

/// Only advice, because the client may be retired as well as idle.
fn unused_certificates(input: &ClusterInput<'_>) -> Option<HealthCheck> {
    let name = CheckName::ClientCertificate;
    let detail = input.last_certificates.clone()?;
    let check = HealthCheck::new(name, Advice, "Unused certificate expires", detail);
    Some(check.with_remedy(link("View certificates", "/certificates")))
}

fn clock_offset(input: &ClusterInput<'_>) -> Option<HealthCheck> {
    let name = CheckName::ClockOffset;
    match &input.clock_notice {
        Some(text) => Some(HealthCheck::new(name, Warning, "Wrong clock", text.clone())),
        None => (!input.is_complete()).then(|| HealthCheck::unknown(name)),
    }
}

fn frequent_elections(input: &ClusterInput<'_>, tracker: &Tracker) -> Option<HealthCheck> {
    let name = CheckName::FrequentElections;
    let Some(failovers) = input.reporting().map(|(_, report)| report.failovers).max() else {
        return Some(HealthCheck::unknown(name));
    };
    if failovers < tracker.threshold(name, "", FAILOVERS_FAIL, FAILOVERS_CLEAR) {
        return None;
    }

    let detail = format!(
        "The leader failed {failovers} times in the last {} minutes, and writes paused each time. The usual cause is \
         a slow disk or network.",
        FAILOVER_WINDOW.as_secs() / 60
    );
    let check = HealthCheck::new(name, Warning, "Frequent elections", detail);
    Some(check.with_remedy(link("View latency", "/metrics/latency")))
}

fn no_notifications(input: &ClusterInput<'_>) -> Option<HealthCheck> {
    if input.has_channels {
        return None;
    }

    let detail = "No one is notified when a health check fails.".to_owned();
    let check = HealthCheck::new(
        CheckName::NoNotifications,
        Advice,
        "No notifications",
        detail,
    );
    Some(check.with_remedy(link("Add a channel", "/notifications?add=1")))
}
