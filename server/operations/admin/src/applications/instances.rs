//! The instances of all users, merged from the tables of all members.

use std::collections::BTreeMap;

use kvorum_admin_api::MemberResponse;
use kvorum_admin_api::instances::{Instance, UnidentifiedClient};
use kvorum_core::ca::CaState;
use kvorum_member::MemberHandle;
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::ClientKey;
use kvorum_telemetry::clients::instances::{
    InstanceId, InstanceReport, has_recovered, merge, merge_unidentified,
};

use super::dismissals::Dismissal;
use crate::context::Admin;
use crate::queries;

/// What the members know about their clients.
pub(crate) struct ClusterInstances {
    /// Sorted by user; those that need attention first, then by address.
    pub(crate) instances: Vec<Instance>,
    pub(crate) unidentified: Vec<UnidentifiedClient>,
    /// Names of the members that did not respond.
    pub(crate) unreachable_members: Vec<String>,
}

/// Queries all members. The hosts of a removed application may keep trying for years, so its instances are left out.
pub(crate) async fn collect(admin: &Admin) -> ClusterInstances {
    let (reports, unreachable_members) = query_reports(admin).await;

    let member = &admin.member;
    let (ca_state, users) = (member.ca_state(), member.auth().store());
    let keys = keys_by_id(&ca_state);
    let dismissals = Dismissal::all(member);
    let dismissed_at = |id: &InstanceId, kind| {
        let covering = dismissals.iter();
        let covering = covering.filter(|one| one.hides(kind) && covers(one, id, &keys));
        covering.map(|one| one.unix_ms).max()
    };

    let now_unix_ms = member.time().now.unix_ms();
    let mut instances = merge(&reports, &dismissed_at, now_unix_ms);
    instances.retain_mut(|instance| {
        let key = instance.certificate.as_ref().and_then(|id| keys.get(id));
        if let Some(key) = key {
            instance.certificate = Some(hex(&key.serial));
        }
        users.user(&instance.user).is_some() || key.is_some_and(|key| !ca_state.is_key_revoked(key))
    });
    instances.sort_by_cached_key(|one| (one.user.clone(), !one.needs_attention()));

    ClusterInstances {
        instances,
        unidentified: merge_unidentified(&reports, now_unix_ms),
        unreachable_members,
    }
}

/// Returns the tables of the members that respond, and the names of the others.
pub(super) async fn query_reports(admin: &Admin) -> (Vec<InstanceReport>, Vec<String>) {
    let mut reports = Vec::new();
    let mut unreachable_members = Vec::new();
    for member in admin.queries.query_all(queries::Instances).await {
        match member.response {
            MemberResponse::Report(report) => reports.push(report),
            MemberResponse::Missing(_) => unreachable_members.push(member.member_name),
        }
    }
    (reports, unreachable_members)
}

/// Returns the dismissals whose failure has ended according to `reports`.
pub(super) fn spent_dismissals(
    member: &MemberHandle,
    reports: &[InstanceReport],
) -> Vec<Dismissal> {
    let ca_state = member.ca_state();
    let keys = keys_by_id(&ca_state);
    let now_unix_ms = member.time().now.unix_ms();

    let mut dismissals = Dismissal::all(member);
    dismissals.retain(|one| {
        has_recovered(
            reports,
            |id| covers(one, id, &keys),
            one.kind,
            one.unix_ms,
            now_unix_ms,
        )
    });
    dismissals
}

fn covers(dismissal: &Dismissal, id: &InstanceId, keys: &BTreeMap<String, &ClientKey>) -> bool {
    // Most instances are of other users, and need no text to be formatted.
    if dismissal.user != id.user {
        return false;
    }

    let series = id.key_id.as_ref().map(|key_id| {
        let key = keys.get(key_id);
        key.map_or_else(|| key_id.clone(), |key| hex(&key.series))
    });
    dismissal.covers(&id.user, &id.address.to_string(), series.as_deref())
}

fn keys_by_id(ca_state: &CaState) -> BTreeMap<String, &ClientKey> {
    let keys = ca_state.client_keys.values();
    keys.map(|key| (hex(&key.id), key)).collect()
}

fn hex(serial: &[u8]) -> String {
    Serial::from_bytes(serial).to_string()
}
