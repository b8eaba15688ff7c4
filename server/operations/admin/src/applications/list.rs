//! The list of applications, which says whether each one works.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::applications::{
    Activity, ApplicationStatus, ApplicationsResponse, CertificateUse,
};
use kvorum_admin_api::instances::Instance;
use kvorum_core::ca::CaState;
use kvorum_member::{Holdings, MemberHandle};
use kvorum_proto::kvorumpb::{CertificateKind, ClientKey};
use kvorum_types::Timestamp;

use super::accounts;
use super::endpoints::Endpoints;
use super::instances::{self, ClusterInstances};
use crate::ca::key_summary;
use crate::context::Admin;

/// Part of a share from which an application is near its limit, in percent.
pub(crate) const NEAR_LIMIT_PERCENT: u64 = 80;
/// Time for which a listing waits for the sizes of the keys. It then has those of the last measurement.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the applications with their access, credentials and instances.
pub async fn list(admin: Admin) -> ApplicationsResponse {
    let member = &admin.member;
    member.measure_keys(MEASURE_TIMEOUT).await;
    let ClusterInstances {
        instances,
        unidentified,
        unreachable_members,
    } = instances::collect(&admin).await;

    let ca_state = member.ca_state();
    let keys = accounts::keys_by_user(&ca_state);
    let mut declared = admin.declared_applications();
    let now = member.time().now;

    let mut by_user: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for instance in instances {
        let user = instance.user.clone();
        by_user.entry(user).or_default().push(instance);
    }

    let mut applications = accounts::list(&member.auth().store(), &ca_state);
    for application in &mut applications {
        let name = &application.name;
        let own = by_user.remove(name).unwrap_or_default();

        let keys = keys.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        let certificates = certificates(&ca_state, keys, &own, now);
        application.activity = activity(member, name, own, certificates);
        application.declared_in = declared.remove(name);
    }
    let others = by_user.into_values().flatten();
    let other_instances = Vec::from_iter(others.filter(|instance| instance.last_error.is_some()));

    let quota = member.status().quota;
    let endpoints = Endpoints::of(member, admin.process.host.client_tls);
    ApplicationsResponse {
        applications,
        uses_certificates: endpoints.accept_certificates(),
        auth_warning: accounts::auth_warning(&admin),
        password_requirements: endpoints.password_requirements(&member.auth().store()),
        other_instances,
        unidentified,
        quota_bytes: (quota != i64::MAX).then_some(quota.unsigned_abs()),
        unreachable_members,
    }
}

fn activity(
    member: &MemberHandle,
    name: &str,
    instances: Vec<Instance>,
    certificates: Vec<CertificateUse>,
) -> Activity {
    let holdings = member.holdings(name);
    Activity {
        status: status(&instances, &holdings),
        connections: instances.iter().map(|one| one.connections).sum(),
        // An empty sum would be -0.0.
        requests_per_s: instances
            .iter()
            .fold(0.0, |sum, one| sum + one.requests_per_s),
        watchers: instances.iter().map(|one| one.watchers).sum(),
        leases: holdings.leases,
        storage_bytes: holdings.data_bytes,
        certificates,
        instances,
    }
}

fn status(instances: &[Instance], holdings: &Holdings) -> ApplicationStatus {
    let is_failing = instances.iter().any(Instance::needs_attention);
    let is_connected = instances.iter().any(Instance::is_connected);
    let shares = [
        holdings.quota_share,
        holdings.index_share,
        holdings.lease_share,
    ];
    let is_near_limit = shares
        .iter()
        .any(|share| share.percent >= NEAR_LIMIT_PERCENT);

    if is_failing && is_connected {
        ApplicationStatus::PartlyFailing
    } else if is_failing {
        ApplicationStatus::Failing
    } else if holdings.quota_share.is_reached || holdings.index_share.is_reached {
        ApplicationStatus::StorageLimitReached
    } else if holdings.lease_share.is_reached {
        ApplicationStatus::LeaseLimitReached
    } else if is_near_limit {
        ApplicationStatus::NearLimit
    } else if is_connected {
        ApplicationStatus::Active
    } else {
        ApplicationStatus::NotConnected
    }
}

/// Returns the latest certificate of each of a user's keys, newest first.
fn certificates(
    ca_state: &CaState,
    keys: &[&ClientKey],
    instances: &[Instance],
    now: Timestamp,
) -> Vec<CertificateUse> {
    let own = keys
        .iter()
        .filter(|key| key.kind() == CertificateKind::Client);
    let mut certificates = Vec::from_iter(own.map(|key| {
        let certificate = key_summary(ca_state, key, now);
        let holders = instances.iter();
        let holders = holders.filter(|one| one.certificate.as_ref() == Some(&certificate.serial));
        let last_seen = holders.clone().map(|one| one.last_seen_unix_ms).max();
        CertificateUse {
            connections: holders.map(|one| one.connections).sum(),
            last_used_unix_s: last_seen.map(|unix_ms| Timestamp::from_unix_ms(unix_ms).unix_s()),
            issued_unix_s: key.issued_unix_s,
            certificate,
        }
    }));

    certificates.sort_by_key(|used| Reverse(used.issued_unix_s));
    certificates
}
