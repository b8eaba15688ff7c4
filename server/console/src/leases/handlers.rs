//! Leases, locks and elections: their lists, and the changes of leases. Every attempted change is recorded in the audit log.

use std::fmt::Write as _;
use std::future::Future;
use std::sync::Arc;

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_console_api::{
    Empty, ErrorCode, GrantLeaseRequest, LeaseRef, LeaseRenewal, LeaseReport, MemberResponse,
    MemberReport, lease_id_text, parse_lease_id,
};
use kvorum_core::MemberId;
use kvorum_member::{AuthInfo, ClientOrigin, ConnectionInfo, Error};
use serde::Deserialize;

use crate::audit_record::{AuditRecord, record, to_the_end};
use crate::error::ApiError;
use crate::keys::json_views::readable;
use crate::login::{Caller, Posted};
use crate::members::queries::{MemberQuery, ask_all, ask_one};
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::access::{StoreError, WatchedRange};
use crate::web::response::{json_response, parameters};

/// Number of deleted keys that the audit log names.
const RECORDED_KEYS: usize = 5;

/// Parameters of `/admin/v1/leases`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeasesQuery {
    /// Only the lease with this id, hexadecimal.
    #[param(pattern = "^0*[1-9a-fA-F][0-9a-fA-F]{0,15}$")]
    id: Option<String>,
}

/// Returns the leases that end first, or the one with the requested id.
pub(crate) async fn list(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<LeasesQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let id = parameters(query)?.id;
    let ids = id.map(|id| Ok::<_, ApiError>(vec![parse(&id)?]));
    let report = report(&console, &caller.auth_info(), ids.transpose()?).await?;
    Ok(json_response(&report))
}

/// Returns the locks and elections with the leases behind them.
pub(crate) async fn locks(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ApiError> {
    let by = caller.auth_info();
    let mut locks = console.source.locks(by.clone()).await.map_err(refusal)?;
    let places = locks.locks.iter().flat_map(|lock| &lock.queue);
    let ids = places.filter_map(|place| parse_lease_id(&place.lease_id));
    let leases = report(&console, &by, Some(ids.collect())).await?;
    for place in locks.locks.iter_mut().flat_map(|lock| &mut lock.queue) {
        let mut found = leases.leases.iter();
        place.lease = found.find(|it| it.id == place.lease_id).cloned();
    }

    locks.unreachable_members = leases.unreachable_members;
    Ok(json_response(&locks))
}

/// Asks the leader for the leases, and all members who renews them.
async fn report(
    console: &ConsoleState,
    by: &AuthInfo,
    ids: Option<Vec<i64>>,
) -> Result<LeaseReport, ApiError> {
    let leader = console.source.overview().raft.leader_id;
    let leader = u64::from_str_radix(&leader, 16).map_err(|_| refusal(Error::NoLeader))?;
    let query = MemberQuery::Leases {
        user: by.user_name().unwrap_or_default().to_owned(),
        ids,
    };
    let answer = ask_one(&*console.members, MemberId(leader), query).await;
    let answer: Result<LeaseReport, u32> = answer.map_err(|reason| {
        let text = format!("only the leader knows the leases, and does not tell them: {reason}");
        ApiError::new(ErrorCode::Unavailable, text)
    })?;
    let mut report = answer.map_err(|code| refusal(Error::from_code(code)))?;
    let ids = report.leases.iter();
    let ids = ids.filter_map(|lease| parse_lease_id(&lease.id)).collect();

    // Who renews a lease tells of other clients.
    let everything = WatchedRange::prefix(b"");
    let renewals = match console.source.check_read(by.clone(), &everything) {
        Ok(()) => ask_all(&*console.members, MemberQuery::LeaseRenewals { ids }).await,
        Err(_) => {
            // So do the numbers of all leases and their keys.
            let shown = || report.leases.iter();
            (report.late, report.keys) = (
                shown().filter(|lease| lease.is_late).count() as u64,
                shown().map(|lease| lease.key_count).sum(),
            );
            Vec::new()
        }
    };
    add_renewals(&mut report, renewals);
    Ok(report)
}

/// Adds the last renewal of each lease, whichever member it went through. Puts the leases that nobody renews first and
/// the others in the order of their ids, so that none moves away under the pointer.
fn add_renewals(report: &mut LeaseReport, members: Vec<MemberReport<Vec<Option<LeaseRenewal>>>>) {
    for member in members {
        match member.answer {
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
        let late_ms =
            |it: &kvorum_console_api::LeaseSummary| if it.is_late { it.left_ms } else { u64::MAX };
        (late_ms(a), &a.id).cmp(&(late_ms(b), &b.id))
    });
}

pub(crate) async fn grant(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<GrantLeaseRequest>,
) -> Result<Response, ApiError> {
    let id = match wish.id.trim() {
        "" => 0,
        id => parse(id)?,
    };
    let ttl_s = wish.ttl_s;
    if ttl_s < 1 {
        let text = format!("ttl_s is {ttl_s}; it must be a number of seconds from 1");
        return Err(ApiError::invalid(text));
    }

    let source = Arc::clone(&console.source);
    let by = caller.auth_info();
    let granted = async move { source.grant_lease(by, id, ttl_s).await.map(lease_id_text) };
    let attempt = AuditRecord {
        what: "lease granted",
        detail: format!("for {ttl_s} s"),
    };
    let id = change(console, caller, peer, attempt, granted).await?;
    Ok(json_response(&LeaseRef { id }))
}

pub(crate) async fn keep_alive(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<LeaseRef>,
) -> Result<Response, ApiError> {
    let id = parse(&wish.id)?;
    let client = ClientOrigin {
        address: Some(peer.address),
        port: 0,
        user: caller.user().unwrap_or_default().to_owned(),
        user_agent: "console".to_owned(),
    };

    let source = Arc::clone(&console.source);
    let by = caller.auth_info();
    let renewed = async move {
        let renewed = source.renew_lease(by, client, id).await;
        renewed.map(|()| String::new())
    };
    let attempt = AuditRecord {
        what: "lease renewed",
        detail: lease_id_text(id),
    };
    change(console, caller, peer, attempt, renewed).await?;
    Ok(json_response(&Empty {}))
}

pub(crate) async fn revoke(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<LeaseRef>,
) -> Result<Response, ApiError> {
    let id = parse(&wish.id)?;
    let source = Arc::clone(&console.source);
    let by = caller.auth_info();
    let revoked = async move {
        let keys = source.revoke_lease(by, id).await?;
        Ok(name_keys(&keys))
    };
    let attempt = AuditRecord {
        what: "lease revoked",
        detail: lease_id_text(id),
    };
    change(console, caller, peer, attempt, revoked).await?;
    Ok(json_response(&Empty {}))
}

/// Makes and records a change, whose result is added to the record and returned.
async fn change(
    console: Arc<ConsoleState>,
    caller: Caller,
    peer: ConnectionInfo,
    mut attempt: AuditRecord,
    change: impl Future<Output = Result<String, Error>> + Send + 'static,
) -> Result<String, ApiError> {
    to_the_end(async move {
        let changed = change.await.map_err(refusal);
        if let Ok(result) = &changed
            && !result.is_empty()
        {
            attempt.detail = format!("{}, {result}", attempt.detail);
        }
        record(&console.gate, &caller, &peer, attempt, &changed).await?;
        changed
    })
    .await
}

/// Names the keys that a revoked lease had; empty without keys.
fn name_keys(keys: &[Vec<u8>]) -> String {
    let named = keys.iter().take(RECORDED_KEYS).map(|key| readable(key));
    let mut text = named.collect::<Vec<_>>().join(", ");
    if keys.len() > RECORDED_KEYS {
        let _ = write!(text, " and {} more", keys.len() - RECORDED_KEYS);
    }

    if keys.is_empty() {
        text
    } else {
        format!("with the keys {text}")
    }
}

fn parse(id: &str) -> Result<i64, ApiError> {
    parse_lease_id(id).ok_or_else(|| {
        let text = format!("{id:?} is no lease id: it has 1 to 16 hexadecimal digits, not all 0");
        ApiError::invalid(text)
    })
}

/// Says why the cluster has refused a request about leases, and what to do about it.
fn refusal(error: Error) -> ApiError {
    let (code, message) = match error {
        Error::UserEmpty => return StoreError::Nobody.into(),
        Error::PermissionDenied | Error::UserNotFound => (
            ErrorCode::Forbidden,
            "your roles do not allow this for the keys of this lease",
        ),
        Error::LeaseNotFound => (ErrorCode::NotFound, "this lease has ended already"),
        Error::LeaseExists => (
            ErrorCode::Conflict,
            "there is a lease with this id: choose another, or none",
        ),
        Error::LeaseTtlTooLarge => (
            ErrorCode::InvalidArgument,
            "the time is too long: at most 9,000,000,000 seconds are possible",
        ),
        Error::NoLeader | Error::NotExecuted | Error::NotLeader | Error::LeaderChanged => (
            ErrorCode::Unavailable,
            "the cluster has no leader now, and only the leader counts the time of leases: wait a moment",
        ),
        other => return ApiError::new(ErrorCode::Unavailable, other.to_string()),
    };
    ApiError::new(code, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_a_revocation_names_the_first_keys() {
        assert_eq!(name_keys(&[]), "");
        let keys: Vec<Vec<u8>> = (0..7).map(|number| format!("k{number}").into()).collect();
        assert_eq!(name_keys(&keys[..1]), "with the keys \"k0\"");
        let text = name_keys(&keys);
        assert!(text.ends_with("\"k4\" and 2 more"), "{text}");
    }
}
