//! The list of applications, which says whether each one works.

use std::cmp::Reverse;
use std::time::Duration;

use kvorum_admin_api::applications::{
    Activity, ApplicationStatus, ApplicationsResponse, CertificateUse, Denial,
};
use kvorum_admin_api::{CertificateState, MemberReport, MemberResponse};
use kvorum_member::{Holdings, MemberHandle};
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::CertificateKind;
use kvorum_types::Timestamp;

use super::accounts;
use super::endpoints::Endpoints;
use crate::ca::key_summary;
use crate::context::Admin;
use crate::queries::MemberQuery;
use crate::queries::activity::ActivityReport;

/// Part of a share from which an application is near its limit, in percent.
pub(crate) const NEAR_LIMIT_PERCENT: u64 = 80;
/// Time for which a listing waits for the sizes of the keys. It then has those of the last measurement.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which an application counts as rejected after its last attempt.
const REJECTION_WINDOW: Duration = Duration::from_mins(15);
/// Time before a rejection in which a connection that has been closed still counts as working, in seconds.
const WORKING_WINDOW_S: i64 = 60;

/// Returns the applications with their access, credentials, activity and recent denials.
pub async fn list(admin: Admin) -> ApplicationsResponse {
    admin.member.measure_keys(MEASURE_TIMEOUT).await;
    describe(&admin).await
}

/// Like [`list`], with the sizes of the last measurement.
pub(crate) async fn describe(admin: &Admin) -> ApplicationsResponse {
    let member = &admin.member;
    let (mut denials, (report, unreachable_members)) =
        tokio::join!(denials(admin), activity(admin));
    let now = member.time().now;

    let mut applications = accounts::list(&member.auth().store(), &member.ca_state());
    for application in &mut applications {
        let name = &application.name;
        let certificates = certificates(member, name, &report);
        let own = denials.extract_if(.., |denial| denial.user == *name);
        application.denials = own
            .filter(|denial| !is_accepted_again(denial, &certificates))
            .collect();
        application.declared_in = admin.declaration_of(name);

        let holdings = member.holdings(name);
        let mut activity = Activity {
            status: ApplicationStatus::NotConnected,
            connections: accepted(&certificates).map(|used| used.connections).sum(),
            requests_per_s: report.requests_per_s.get(name).copied().unwrap_or_default(),
            watchers: report.watchers.get(name).copied().unwrap_or_default(),
            leases: holdings.leases,
            storage_bytes: holdings.data_bytes,
            certificates,
        };
        activity.status = status(&activity, &holdings, &application.denials, now);
        application.activity = activity;
    }

    let quota = member.status().quota;
    ApplicationsResponse {
        applications,
        uses_certificates: Endpoints::of(member, admin.process.host.client_tls)
            .accept_certificates(),
        auth_warning: accounts::auth_warning(admin),
        other_denials: denials,
        quota_bytes: (quota != i64::MAX).then_some(quota.unsigned_abs()),
        unreachable_members,
    }
}

/// Returns `true` for a connection that was recently rejected for its certificate.
pub(crate) fn is_recent_rejection(denial: &Denial, now: Timestamp) -> bool {
    denial.certificate.is_some()
        && Timestamp::from_unix_ms(denial.last_unix_ms).distance(now) < REJECTION_WINDOW
}

/// `denials` are the application's own, newest first.
fn status(
    activity: &Activity,
    holdings: &Holdings,
    denials: &[Denial],
    now: Timestamp,
) -> ApplicationStatus {
    let has_worked = |denial: &Denial| {
        let since = Timestamp::from_unix_ms(denial.last_unix_ms).unix_s() - WORKING_WINDOW_S;
        let mut certificates = accepted(&activity.certificates);
        certificates.any(|used| used.last_used_unix_s >= Some(since))
    };
    let rejected = denials
        .iter()
        .find(|denial| is_recent_rejection(denial, now))
        .filter(|denial| activity.connections == 0 && !has_worked(denial))
        .and_then(|denial| denial.certificate.as_ref());

    let shares = [
        holdings.quota_share,
        holdings.index_share,
        holdings.lease_share,
    ];
    let is_near_limit = shares
        .iter()
        .any(|share| share.percent >= NEAR_LIMIT_PERCENT);
    let is_active = activity.connections + activity.watchers > 0 || activity.requests_per_s > 0.0;

    match rejected {
        Some(certificate) if certificate.is_expired => ApplicationStatus::CertificateExpired,
        Some(_) => ApplicationStatus::CertificateRevoked,
        None if holdings.quota_share.is_reached || holdings.index_share.is_reached => {
            ApplicationStatus::StorageLimitReached
        }
        None if holdings.lease_share.is_reached => ApplicationStatus::LeaseLimitReached,
        None if is_near_limit => ApplicationStatus::NearLimit,
        None if is_active => ApplicationStatus::Active,
        None => ApplicationStatus::NotConnected,
    }
}

fn accepted(certificates: &[CertificateUse]) -> impl Iterator<Item = &CertificateUse> {
    certificates.iter().filter(|used| {
        matches!(
            used.certificate.state,
            CertificateState::Valid | CertificateState::Replaced
        )
    })
}

/// Returns `true` if a rejected certificate has since been renewed or reinstated. A series may have several keys, and the
/// denial does not say which of them was presented, so all must be accepted.
fn is_accepted_again(denial: &Denial, certificates: &[CertificateUse]) -> bool {
    denial.certificate.as_ref().is_some_and(|rejected| {
        let is_of_series = |used: &&CertificateUse| used.certificate.series == rejected.series;
        let keys = certificates.iter().filter(is_of_series).count();
        keys > 0 && keys == accepted(certificates).filter(is_of_series).count()
    })
}

/// Returns the latest certificate of each of a user's keys, newest first.
fn certificates(member: &MemberHandle, user: &str, report: &ActivityReport) -> Vec<CertificateUse> {
    let ca_state = member.ca_state();
    let now = member.time().now;

    let keys = ca_state.client_keys.values();
    let own = keys.filter(|key| key.user == user && key.kind() == CertificateKind::Client);
    let mut certificates = Vec::from_iter(own.map(|key| {
        let activity = report.keys.get(&Serial::from_bytes(&key.id).to_string());
        CertificateUse {
            certificate: key_summary(&ca_state, key, now),
            issued_unix_s: key.issued_unix_s,
            connections: activity.map_or(0, |activity| activity.connections),
            last_used_unix_s: activity.map(|activity| activity.last_used_unix_s),
        }
    }));

    certificates.sort_by_key(|used| Reverse(used.issued_unix_s));
    certificates
}

/// Returns the sum of the members' activity, and the names of the members that did not respond.
async fn activity(admin: &Admin) -> (ActivityReport, Vec<String>) {
    let mut sum = ActivityReport::default();
    let mut unreachable = Vec::new();

    for member in admin.queries.query_all(MemberQuery::Activity).await {
        match member.response {
            MemberResponse::Report(report) => sum.add(report),
            MemberResponse::Missing(_) => unreachable.push(member.member_name),
        }
    }
    (sum, unreachable)
}

/// Returns the recent denials of all members that respond, newest first.
async fn denials(admin: &Admin) -> Vec<Denial> {
    let reports = admin
        .queries
        .query_all::<Vec<Denial>>(MemberQuery::Denials)
        .await;
    let mut all: Vec<Denial> = reports
        .iter()
        .filter_map(MemberReport::report)
        .flatten()
        .cloned()
        .collect();
    all.sort_by_key(|denial| Reverse(denial.last_unix_ms));

    let mut merged: Vec<Denial> = Vec::new();
    for denial in all {
        match merged.iter_mut().find(|newer| newer.is_like(&denial)) {
            Some(newer) => newer.count += denial.count,
            None => merged.push(denial),
        }
    }
    merged
}
