//! Warnings about single applications: one that is close to its share, and one with a failing instance.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_admin_api::format;
use kvorum_admin_api::health::CheckSeverity::{Advice, Warning};
use kvorum_admin_api::health::{CheckName, HealthCheck};
use kvorum_admin_api::instances::{AttemptKind, Instance};
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::{MemberHandle, ShareUse};
use tokio::sync::watch;

use super::tracker::link;
use crate::applications::accounts::check_name;
use crate::applications::instances;
use crate::applications::list::NEAR_LIMIT_PERCENT;
use crate::context::Admin;

/// Pause between measurements, in multiples of the duration of the last one, and its upper bound.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// Pause between the measurements that only Prometheus needs.
const SCRAPED_PAUSE: Duration = Duration::from_mins(5);
/// Part of a share down to which its warning continues, in percent.
const CLEAR_PERCENT: u64 = 75;
/// Number of further addresses that a warning names.
const ADDRESSES_MAX: usize = 3;
/// Time after the end of a warning about an application's connections in which a further one is only advice.
const QUIET_PERIOD: Duration = Duration::from_hours(24);

/// Keeps the sizes of the applications current while the store is more than half full, or Prometheus scrapes their shares.
#[derive(Default)]
pub(super) struct SizeMeasurement {
    last_duration: Duration,
    last_start: Option<Instant>,
}

impl Duty for SizeMeasurement {
    const NAME: &'static str = "measure the applications";
    const INTERVAL: Duration = Duration::from_secs(3);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let start = Instant::now();
        let has_applications = member.auth().store().restricted_users().next().is_some();
        let is_due = (self.last_start).is_none_or(|last| start - last >= SCRAPED_PAUSE);
        let is_scraped = is_due && has_applications && member.telemetry().take_was_gathered();
        if is_scraped || member.needs_key_measurement() {
            self.last_start = Some(start);
            member.measure_keys(PAUSE_MAX).await;
        }
        self.last_duration = start.elapsed();
        Ok(())
    }

    fn interval(&self) -> Duration {
        (self.last_duration * PAUSE_FACTOR).clamp(Self::INTERVAL, PAUSE_MAX)
    }
}

/// Returns a warning for each share that a user has nearly used up. `previous` is the result of the last evaluation.
pub(super) fn shares(member: &MemberHandle, previous: &[HealthCheck]) -> Vec<HealthCheck> {
    let mut checks = Vec::new();
    for user in &member.large_holders() {
        let held = member.holdings(user);
        let threshold = if previous.iter().any(|check| check.subject == *user) {
            CLEAR_PERCENT
        } else {
            NEAR_LIMIT_PERCENT
        };
        let mut add = |share: ShareUse, what: &dyn Fn() -> String, remedy: &str| {
            if share.percent >= threshold {
                checks.push(share_warning(user, share, &what(), remedy));
            }
        };

        let data = || {
            format!(
                "{} of the quota",
                format::bytes(held.data_bytes.unwrap_or_default())
            )
        };
        let remedy = "Delete some of its keys, or raise quota-backend-bytes.";
        add(held.quota_share, &data, remedy);

        let index = || format!("{} of the key index", format::bytes(held.index_bytes));
        let remedy = "Delete some of its keys, or raise memory-limit.";
        add(held.index_share, &index, remedy);

        let leases = || format::plural(held.leases, "lease", "leases");
        let remedy = "Check it for a leak and revoke its leases, or raise memory-limit.";
        add(held.lease_share, &leases, remedy);
    }
    checks
}

fn share_warning(user: &str, share: ShareUse, what: &str, remedy: &str) -> HealthCheck {
    let (title, state) = if share.is_reached {
        let state = "which is all of its share, so its requests for more are rejected";
        ("Application at its limit", state.to_owned())
    } else {
        let percent = share.percent;
        let state = format!(
            "which is {percent}% of its share; at 100%, its requests for more are rejected"
        );
        ("Application near its limit", state)
    };

    let detail = format!(
        "{user} holds {what}, {state}. The remaining capacity is reserved for other applications. {remedy}"
    );
    HealthCheck::new(CheckName::ApplicationLimit, Warning, title, detail)
        .about(user)
        .with_remedy(link("View applications", "/applications"))
}

/// Publishes the checks of the applications that have a failing instance.
///
/// The members are queried only while the report of one of them says that it has recently rejected an instance.
pub(super) struct RejectionSearch {
    admin: Admin,
    checks: watch::Sender<Vec<HealthCheck>>,
    episodes: Episodes,
}

impl RejectionSearch {
    pub(super) fn new(admin: Admin, checks: watch::Sender<Vec<HealthCheck>>) -> Self {
        Self {
            admin,
            checks,
            episodes: Episodes::default(),
        }
    }
}

impl Duty for RejectionSearch {
    const NAME: &'static str = "search for failing instances";
    const INTERVAL: Duration = Duration::from_secs(3);
    const NEEDS: Needs = Needs::Nothing;
    const PAUSES_FIRST: bool = true;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let admin = &self.admin;
        let (mut connections, mut requests) = (Vec::new(), Vec::new());
        if admin
            .process
            .health
            .reported(|report| report.has_rejections)
            .contains(&true)
        {
            let mut cluster = instances::collect(admin).await;
            // A certificate without a user is no application.
            let users = member.auth().store();
            let instances = &mut cluster.instances;
            instances.retain(|instance| users.user(&instance.user).is_some());
            (connections, requests) = rejections(instances);

            // The instance may succeed on a member that runs but does not respond. So no warning begins.
            let peers = member.peers();
            let down = peers.iter().filter(|peer| !peer.is_connected).count();
            if cluster.unreachable_members.len() > down {
                let current = self.checks.borrow();
                let has_begun = |check: &HealthCheck| {
                    current.iter().any(|known| known.subject == check.subject)
                };
                connections.retain(has_begun);
                requests.retain(has_begun);
            }
        }

        self.episodes
            .limit_repetition(&mut connections, Instant::now());
        self.checks.send_replace([connections, requests].concat());
        Ok(())
    }
}

/// Returns the checks for rejected connections, and those for rejected requests. `instances` are sorted by user.
///
/// An application has at most one of each, so more addresses cause no more notifications. They are separate because anyone can
/// cause the first, which must not keep the second from being notified.
fn rejections(instances: &[Instance]) -> (Vec<HealthCheck>, Vec<HealthCheck>) {
    let is_of_connections = |instance: &&Instance| {
        let failure = instance.failure;
        failure.is_some_and(|failure| failure.kind == AttemptKind::Connection)
    };

    let (mut connections, mut requests) = (Vec::new(), Vec::new());
    for own in instances.chunk_by(|one, other| one.user == other.user) {
        let name = &own[0].user;
        let failing = own.iter().filter(|instance| instance.needs_attention());
        let (unconnected, connected): (Vec<_>, Vec<_>) = failing.partition(is_of_connections);

        connections.extend(rejection(&unconnected, &format!("connections of {name}")));
        requests.extend(rejection(&connected, name));
    }
    (connections, requests)
}

/// Describes the failing instances of one application, with the reason of the one that has failed longest.
fn rejection(failing: &[&Instance], subject: &str) -> Option<HealthCheck> {
    let since = |instance: &&&Instance| instance.failure.map(|failure| failure.since_unix_ms);
    let first = failing.iter().min_by_key(since)?;
    let (failure, error) = (first.failure?, first.last_error.as_ref()?);

    let what = match failure.kind {
        AttemptKind::Connection => "connect",
        AttemptKind::Read => "read",
        AttemptKind::Write => "write",
        AttemptKind::Export => "apply a change",
    };
    let certificate = first.certificate.as_ref();
    let certificate = certificate.map(|serial| format!(" with certificate {serial}"));
    let detail = format!(
        "{} at {}{} cannot {what}: {}.{} {}",
        first.user,
        first.address,
        certificate.unwrap_or_default(),
        error.describe(),
        describe_others(failing, first),
        error.advice(),
    );

    let name = CheckName::ApplicationRejected;
    let check = HealthCheck::new(name, Warning, "Application rejected", detail);
    // Only the name of an application needs no escaping. Other users are listed on the page without a selection.
    let path = match check_name(&first.user) {
        Ok(()) => format!("/applications?name={}", first.user),
        Err(_) => "/applications".to_owned(),
    };
    Some(
        check
            .about(subject)
            .with_remedy(link("View instances", &path)),
    )
}

fn describe_others(failing: &[&Instance], first: &Instance) -> String {
    let others = failing.iter().filter(|other| ***other != *first);
    let mut addresses = Vec::from_iter(others.map(|other| other.address.clone()));
    if addresses.is_empty() {
        return String::new();
    }

    let more = addresses.len().saturating_sub(ADDRESSES_MAX);
    addresses.truncate(ADDRESSES_MAX);
    addresses.extend((more > 0).then(|| format!("{more} more")));
    format!(" Also failing: {}.", addresses.join(", "))
}

/// The applications that have had a warning, each with the time at which it ended, or `None` while it lasts.
#[derive(Debug, Default)]
struct Episodes(BTreeMap<String, Option<Instant>>);

impl Episodes {
    /// Turns a warning into advice if the same application had one recently. Anyone can present a copy of a certificate, and
    /// could otherwise page the administrators again and again.
    fn limit_repetition(&mut self, rejected: &mut [HealthCheck], now: Instant) {
        self.0.retain(|name, ended| {
            if !rejected.iter().any(|check| check.subject == *name) {
                ended.get_or_insert(now);
            }
            ended.is_none_or(|ended| now - ended < QUIET_PERIOD)
        });

        for check in rejected {
            if self.0.entry(check.subject.clone()).or_default().is_some() {
                check.severity = Advice;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::instances::{ErrorCause, InstanceError, InstanceFailure};

    use super::*;

    fn failing(host: i64, kind: AttemptKind, is_dismissed: bool) -> Instance {
        Instance {
            user: "till".to_owned(),
            address: format!("10.0.0.{host}"),
            failure: Some(InstanceFailure {
                kind,
                since_unix_ms: host,
                is_dismissed,
            }),
            last_error: Some(InstanceError {
                cause: ErrorCause::CertificateRevoked,
                count: 3,
                unix_ms: 0,
            }),
            ..Instance::default()
        }
    }

    #[test]
    fn flood_of_addresses_is_one_warning_and_hides_no_denial() {
        let flood = (1..200).map(|host| failing(host, AttemptKind::Connection, host == 1));
        let instances = Vec::from_iter(flood.chain([failing(200, AttemptKind::Write, false)]));

        let (connections, requests) = rejections(&instances);
        let ([connections], [requests]) = (&connections[..], &requests[..]) else {
            panic!("{connections:?} {requests:?}");
        };
        assert_ne!(connections.subject, requests.subject);
        assert!(requests.detail.contains("10.0.0.200 cannot write"));
        let expected = "till at 10.0.0.2 cannot connect: the certificate is revoked (3 times). Also failing: 10.0.0.3, \
                        10.0.0.4, 10.0.0.5, 194 more.";
        assert!(connections.detail.starts_with(expected), "{connections:?}");
    }

    #[test]
    fn repeated_rejections_warn_once_a_day() {
        let start = Instant::now();
        let mut episodes = Episodes::default();
        let mut severity = |hour: u64, is_rejected: bool| {
            let check =
                HealthCheck::new(CheckName::ApplicationRejected, Warning, "", String::new());
            let mut checks = Vec::from_iter(is_rejected.then(|| check.about("till")));
            episodes.limit_repetition(&mut checks, start + Duration::from_hours(hour));
            checks.pop().map(|check| check.severity)
        };

        assert_eq!(severity(0, true), Some(Warning));
        assert_eq!(severity(30, true), Some(Warning));
        assert_eq!(severity(31, false), None);
        assert_eq!(severity(32, true), Some(Advice));
        assert_eq!(severity(33, false), None);
        assert_eq!(severity(54, true), Some(Advice));
        assert_eq!(severity(55, true), Some(Warning));
    }
}
