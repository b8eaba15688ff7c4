//! Routes that list leases, locks and elections, and that grant and revoke leases. Every attempted change is
//! recorded in the audit log.

use kvorum_admin::{Actor, Admin, queries};
use kvorum_admin_api::queries::LeasesQuery;
use kvorum_admin_api::{
    ByteString, ClientOrigin, Empty, ErrorCode, GrantLeaseRequest, LeaseId, LeaseRef, LeaseRenewal,
    LeaseReport, LockReport, MemberReport, MemberResponse, format,
};
use kvorum_keys::inspect::Inspector;
use kvorum_keys::store::CountedWrite;
use kvorum_keys::text::quote;
use kvorum_keys::values::masking::key_mask;
use kvorum_member::{AdminError, AuthInfo, Error};
use kvorum_proto::{AuditOperation, etcdserverpb as pb};
use kvorum_telemetry::history::RequestType;

use crate::call::Call;
use crate::state::ConsoleState;

/// Returns the leases closest to expiry, or the one with the requested ID.
pub(crate) async fn list(
    Call {
        console, caller, ..
    }: Call,
    query: LeasesQuery,
) -> Result<LeaseReport, AdminError> {
    let ids = query.id.map(|id| vec![id.0]);
    report(&console, &caller.auth_info(), ids).await
}

/// Returns the locks and elections with their leases.
pub(crate) async fn locks(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<LockReport, AdminError> {
    let auth_info = caller.auth_info();
    let inspector = Inspector::new(&console.member);
    let current = console.store.current(auth_info.clone());
    // The report scans every key.
    let locks = inspector.run(move |inspector| inspector.lock_report(&current));
    let mut locks = locks.await.map_err(api_error)?;

    let queue = locks.locks.iter().flat_map(|lock| &lock.queue);
    let ids = queue.map(|entry| entry.lease_id.0);
    let leases = report(&console, &auth_info, Some(ids.collect())).await?;
    let mask = key_mask(&console.member);
    for entry in locks.locks.iter_mut().flat_map(|lock| &mut lock.queue) {
        let mut found = leases.leases.iter();
        entry.lease = found.find(|lease| lease.id == entry.lease_id).cloned();
        if mask.is_masked(&entry.key.bytes()) {
            entry.value = ByteString::default();
            entry.is_masked = true;
        }
    }

    locks.unreachable_members = leases.unreachable_members;
    Ok(locks)
}

/// Queries the leader for the leases.
async fn query_leader(
    admin: &Admin,
    auth_info: &AuthInfo,
    ids: Option<Vec<i64>>,
) -> Result<LeaseReport, AdminError> {
    let leader = admin
        .overview()
        .raft
        .leader_id
        .ok_or_else(|| api_error(Error::NoLeader))?;
    let user = auth_info.user_name().unwrap_or_default();
    let query = queries::Leases {
        user: (!auth_info.is_internal()).then(|| user.to_owned()),
        ids,
    };
    let response = admin
        .queries
        .query_one(leader, query)
        .await
        .map_err(|reason| {
            let text = format!("failed to get leases from the leader: {reason}");
            AdminError::unavailable(text)
        })?;
    response.map_err(|code| api_error(Error::from_code(code)))
}

/// Returns the leases with the clients that renew them, for which it queries all members.
async fn report(
    console: &ConsoleState,
    auth_info: &AuthInfo,
    ids: Option<Vec<i64>>,
) -> Result<LeaseReport, AdminError> {
    let mut report = query_leader(&console.admin, auth_info, ids).await?;
    let ids = report.leases.iter().map(|lease| lease.id.0).collect();

    let renewals = console
        .admin
        .queries
        .query_all(queries::LeaseRenewals { ids });
    add_renewals(&mut report, renewals.await);

    if console.store.check_read_all(auth_info.clone()).is_err() {
        hide_other_clients(&mut report, auth_info.user_name());
    }
    Ok(report)
}

/// Removes what reveals the clients of other users: who renews a lease, and the totals of the leases that are not listed.
fn hide_other_clients(report: &mut LeaseReport, user: Option<&str>) {
    let visible = || report.leases.iter();
    report.overdue = visible().filter(|lease| lease.is_overdue).count() as u64;
    report.keys = visible().map(|lease| lease.key_count).sum();

    let renewals = report
        .leases
        .iter_mut()
        .filter_map(|lease| lease.renewal.as_mut());
    for renewal in renewals.filter(|renewal| Some(&*renewal.client.user) != user) {
        renewal.client = ClientOrigin::default();
        renewal.is_client_hidden = true;
    }
}

/// Adds each lease's latest renewal across all members. Sorts overdue leases first and the rest by ID, so that rows do
/// not move between refreshes.
fn add_renewals(report: &mut LeaseReport, members: Vec<MemberReport<Vec<Option<LeaseRenewal>>>>) {
    for member in members {
        match member.response {
            MemberResponse::Report(renewals) => {
                for (lease, renewal) in report.leases.iter_mut().zip(renewals) {
                    let known = lease.renewal.take().into_iter().chain(renewal);
                    lease.renewal = known.min_by_key(|renewal| renewal.age_ms);
                }
            }
            MemberResponse::Missing(_) => report.unreachable_members.push(member.member_name),
        }
    }
    report.leases.sort_by(|a, b| {
        let late_ms = |lease: &kvorum_admin_api::LeaseSummary| {
            if lease.is_overdue {
                lease.remaining_ms
            } else {
                u64::MAX
            }
        };
        (late_ms(a), &a.id).cmp(&(late_ms(b), &b.id))
    });
}

pub(crate) async fn grant(
    admin: Admin,
    actor: Actor,
    request: GrantLeaseRequest,
) -> Result<LeaseRef, AdminError> {
    let id = request.id.unwrap_or_default().0;
    let ttl = request.ttl_s;
    if ttl < 1 {
        let text = format!("invalid ttl_s {ttl}: must be at least 1 second");
        return Err(AdminError::invalid(text));
    }

    let describe = move |granted: Option<&LeaseRef>| match granted {
        Some(lease) => format!("for {ttl} s, {}", lease.id),
        None => format!("for {ttl} s"),
    };
    let grant = async move |admin: Admin, actor: Actor| {
        let auth_info = admin.store.current(actor.auth_info.clone());
        let request = pb::LeaseGrantRequest { ttl, id };
        let granted = admin.member.lease_grant(&auth_info, request).await;
        count_write(&admin, &actor, "LeaseGrant", granted.is_err());

        let id = LeaseId(granted.map_err(api_error)?.id);
        Ok(LeaseRef { id })
    };
    admin
        .audited_with(actor, AuditOperation::LeaseGranted, describe, grant)
        .await
}

pub(crate) async fn revoke(
    admin: Admin,
    actor: Actor,
    request: LeaseRef,
) -> Result<(), AdminError> {
    let LeaseId(id) = request.id;
    let describe = move |keys: Option<&String>| match keys {
        Some(keys) if !keys.is_empty() => format!("{}, {keys}", LeaseId(id)),
        _ => LeaseId(id).to_string(),
    };

    let revoke = async move |admin: Admin, actor: Actor| {
        // The keys are only needed for the audit log. A user who may not read them may still revoke the lease.
        let report = query_leader(&admin, &actor.auth_info, Some(vec![id])).await;
        let lease = report.ok().and_then(|mut report| report.leases.pop());

        let auth_info = admin.store.current(actor.auth_info.clone());
        let request = pb::LeaseRevokeRequest { id };
        let revoked = admin.member.lease_revoke(&auth_info, request).await;
        count_write(&admin, &actor, "LeaseRevoke", revoked.is_err());
        revoked.map_err(api_error)?;
        Ok(lease.map_or_else(String::new, |lease| {
            describe_keys(&lease.keys, lease.key_count)
        }))
    };
    admin
        .audited_with(actor, AuditOperation::LeaseRevoked, describe, revoke)
        .await
        .map(drop)
}

/// Counts a change of a lease in the metrics, like a call of this gRPC method.
fn count_write(admin: &Admin, actor: &Actor, method: &'static str, has_failed: bool) {
    let write = CountedWrite {
        request_type: RequestType::Lease,
        method,
        key: None,
        bytes: 0,
        has_failed,
    };
    admin.store.count_write(actor, &write);
}

/// Describes a revoked lease's keys for the audit log, given the first few and their number; empty if it had none.
fn describe_keys(first: &[ByteString], count: u64) -> String {
    let named: Vec<String> = first.iter().map(|key| quote(&key.bytes())).collect();
    let named = named.join(", ");

    match (first.len(), count.saturating_sub(first.len() as u64)) {
        (0, 0) => String::new(),
        (0, _) => format!("with {}", format::plural(count, "key", "keys")),
        (_, 0) => format!("with the keys {named}"),
        (_, more) => format!("with the keys {named} and {more} more"),
    }
}

/// Converts a lease error to an API error with advice.
fn api_error(error: Error) -> AdminError {
    let (code, message) = match error {
        Error::UserEmpty | Error::MemoryLimit | Error::ResponseTooLarge => return error.into(),
        Error::PermissionDenied | Error::UserNotFound => (
            ErrorCode::Forbidden,
            "permission denied: your roles do not cover this lease's keys",
        ),
        Error::LeaseNotFound => (
            ErrorCode::NotFound,
            "lease not found: it has expired or was revoked",
        ),
        Error::LeaseExists => (
            ErrorCode::Conflict,
            "a lease with this ID already exists: choose another ID, or leave it empty",
        ),
        Error::LeaseTtlTooLarge => (
            ErrorCode::InvalidArgument,
            "TTL is too large: the maximum is 9,000,000,000 seconds",
        ),
        Error::NoLeader | Error::NotExecuted | Error::NotLeader | Error::LeaderChanged => (
            ErrorCode::Unavailable,
            "leases are unavailable while this member has no leader: try again shortly",
        ),
        other => return AdminError::unavailable(other.to_string()),
    };
    AdminError::new(code, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_detail_lists_first_keys() {
        let keys = [ByteString::new(b"k0"), ByteString::new(b"k1")];

        assert_eq!(describe_keys(&[], 0), "");
        assert_eq!(describe_keys(&[], 2), "with 2 keys");
        assert_eq!(describe_keys(&keys[..1], 1), r#"with the keys "k0""#);
        assert_eq!(
            describe_keys(&keys, 7),
            r#"with the keys "k0", "k1" and 5 more"#
        );
    }
}
