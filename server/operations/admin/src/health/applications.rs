//! Warnings about single applications: one that is close to its share, and one that is locked out.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_admin_api::applications::{Application, ApplicationStatus};
use kvorum_admin_api::format;
use kvorum_admin_api::health::CheckSeverity::{Advice, Warning};
use kvorum_admin_api::health::{CheckName, HealthCheck};
use kvorum_member::{MemberHandle, ShareUse};
use tokio::sync::watch;
use tokio::time::sleep;

use super::tracker::link;
use crate::applications::list::{NEAR_LIMIT_PERCENT, describe};
use crate::context::Admin;

/// Interval between searches for rejected applications, and the shortest one between measurements.
const INTERVAL: Duration = Duration::from_secs(3);
/// Pause between measurements, in multiples of the duration of the last one, and its upper bound.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// Part of a share down to which its warning continues, in percent.
const CLEAR_PERCENT: u64 = 75;
/// Time after the end of a warning in which a further rejection of the same application is only advice.
const QUIET_PERIOD: Duration = Duration::from_hours(24);

/// Keeps the sizes of the applications current while the store is more than half full. Never completes.
pub(super) async fn measure(member: &MemberHandle) {
    loop {
        let start = Instant::now();
        if member.needs_key_measurement() {
            member.measure_keys(PAUSE_MAX).await;
        }
        sleep((start.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, PAUSE_MAX)).await;
    }
}

/// Returns a warning for each share that a user has nearly used up. `previous` is the result of the last evaluation.
pub(super) fn shares(member: &MemberHandle, previous: &[HealthCheck]) -> Vec<HealthCheck> {
    let mut checks = Vec::new();
    for user in member.auth().store().restricted_users() {
        let held = member.holdings(user);
        let threshold = if previous.iter().any(|check| check.subject == user) {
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

/// Publishes a check for each application that is being rejected and has no working connection. Never completes.
///
/// The members are queried only while `has_rejections` says that one of them has recently rejected a certificate.
pub(super) async fn watch_rejections(
    admin: &Admin,
    has_rejections: impl Fn() -> bool,
    checks: watch::Sender<Vec<HealthCheck>>,
) {
    let mut episodes = Episodes::default();
    loop {
        sleep(INTERVAL).await;

        let mut rejected = Vec::new();
        if has_rejections() {
            let response = describe(admin).await;
            rejected.extend(response.applications.iter().filter_map(rejection));

            // A member that runs but does not respond may have the working connection. So no warning begins.
            let peers = admin.member.peers();
            let down = peers.iter().filter(|peer| !peer.is_connected).count();
            if response.unreachable_members.len() > down {
                let current = checks.borrow();
                rejected.retain(|check| current.iter().any(|known| known.subject == check.subject));
            }
        }

        episodes.limit_repetition(&mut rejected, Instant::now());
        checks.send_replace(rejected);
    }
}

fn rejection(application: &Application) -> Option<HealthCheck> {
    let is_rejected = matches!(
        application.activity.status,
        ApplicationStatus::CertificateExpired | ApplicationStatus::CertificateRevoked
    );
    let mut denials = application.denials.iter().filter(|_| is_rejected);
    let (denial, certificate) =
        denials.find_map(|denial| Some((denial, denial.certificate.as_ref()?)))?;

    let (name, address) = (&application.name, &denial.address);
    let detail = format!(
        "{name} is connecting from {address} with the {} certificate {}, and has no working connection. If that is your \
         host, install a valid certificate there.",
        certificate.reason(),
        certificate.series,
    );
    let check = HealthCheck::new(
        CheckName::ApplicationRejected,
        Warning,
        "Application rejected",
        detail,
    );
    let page = link("View application", &format!("/applications?name={name}"));
    Some(check.about(name).with_remedy(page))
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
    use super::*;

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
