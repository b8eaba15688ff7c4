//! Watches of all clients: their list, and how one is canceled.

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_console_api::{CancelWatchRequest, Empty, ErrorCode, WatchReport, parse_hex_id};
use kvorum_core::MemberId;
use kvorum_member::ConnectionInfo;

use crate::audit_record::{AuditRecord, record, to_the_end};
use crate::error::ApiError;
use crate::login::{Caller, Posted};
use crate::members::queries::{MemberQuery, ask_all, ask_one};
use crate::state::ConsoleStateExt;
use crate::store::access::{StoreError, WatchedRange};
use crate::web::response::json_response;

/// Returns the watches of all members. They tell names of keys, so only those who may read every key see them.
pub(crate) async fn list(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ApiError> {
    let everything = WatchedRange::prefix(b"");
    let allowed = console.source.check_read(caller.auth_info(), &everything);
    allowed.map_err(|refused| match refused {
        StoreError::Forbidden => ApiError::new(
            ErrorCode::Forbidden,
            "watches name keys, so only users who may read all keys see them; the live tail shows the changes of yours",
        ),
        other => other.into(),
    })?;
    let reports = ask_all::<WatchReport>(&*console.members, MemberQuery::Watches).await;
    Ok(json_response(&reports))
}

pub(crate) async fn cancel(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<CancelWatchRequest>,
) -> Result<Response, ApiError> {
    let member = parse_hex_id(&wish.member_id).map(MemberId);
    let member = member.ok_or_else(|| ApiError::invalid("member_id is not hexadecimal"))?;
    to_the_end(async move {
        let query = MemberQuery::CancelWatch {
            id: wish.id.clone(),
        };
        let mut members = console.members.members().into_iter();
        let canceled = if members.any(|it| it.id == member) {
            ask_one(&*console.members, member, query).await
        } else {
            Ok(None)
        };
        let canceled: Result<String, ApiError> = match canceled {
            Ok(Some(watch)) => Ok(watch),
            Ok(None) => Err(ApiError::new(
                ErrorCode::NotFound,
                "this watch has ended already",
            )),
            Err(reason) => Err(ApiError::new(ErrorCode::Unavailable, reason)),
        };

        let watch = canceled.clone().unwrap_or(wish.id);
        let attempt = AuditRecord {
            what: "watch canceled",
            detail: format!("{watch} at member {}", wish.member_id),
        };
        record(&console.gate, &caller, &peer, attempt, &canceled).await?;
        canceled
    })
    .await?;
    Ok(json_response(&Empty {}))
}
