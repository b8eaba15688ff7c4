//! Figures over time, leader changes and disks of all members.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_console_api::{
    DiskReport, ErrorCode, HistoryPoint, HistoryResponse, LeaderChange, LeaderChangeCause,
    MemberReport, PrefixUsage, SlowRequest, base64,
};
use serde::Deserialize;

use crate::error::ApiError;
use crate::login::Caller;
use crate::members::queries::{MemberQueries, MemberQuery, ask_all, ask_one};
use crate::state::ConsoleStateExt;
use crate::store::access::WatchedRange;
use crate::store::member::unix_ms;
use crate::web::query::PrefixQuery;
use crate::web::response::{json_response, parameters};

/// Longest recorded span, seconds.
const SPAN_MAX_S: u64 = 14 * 86_400;
/// Span in which every member has recorded a second, seconds.
const LATEST_SPAN_S: u64 = 3;

/// Parameters of `/admin/v1/history`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct HistoryQuery {
    /// Length of the span that ends now, seconds.
    #[param(minimum = 1, maximum = 1_209_600)]
    span_s: u64,
    /// Earlier points are left out, as the client has them; seconds since 1970.
    #[serde(default)]
    since_unix_s: u64,
}

pub(crate) async fn history(
    State(console): ConsoleStateExt,
    query: Result<Query<HistoryQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let HistoryQuery {
        span_s,
        since_unix_s,
    } = parameters(query)?;
    if !(1..=SPAN_MAX_S).contains(&span_s) {
        return Err(ApiError::invalid(format!(
            "span_s is {span_s}; it must be from 1 to {SPAN_MAX_S}"
        )));
    }

    let end_unix_s = unix_ms() / 1000;
    let query = MemberQuery::History {
        end_unix_s,
        span_s,
        since_unix_s,
    };
    let answers: Vec<MemberReport<(u32, Vec<HistoryPoint>)>> =
        ask_all(&*console.members, query).await;
    let steps = answers.iter().filter_map(|answer| Some(answer.report()?.0));

    Ok(json_response(&HistoryResponse {
        end_unix_s,
        step_s: steps.max().unwrap_or(1),
        members: answers
            .into_iter()
            .map(|answer| answer.map(|(_, points)| points))
            .collect(),
    }))
}

/// Returns the figures of the last recorded second of each member.
pub(crate) async fn latest_figures(members: &dyn MemberQueries) -> Vec<MemberReport<HistoryPoint>> {
    let query = MemberQuery::History {
        end_unix_s: unix_ms() / 1000,
        span_s: LATEST_SPAN_S,
        since_unix_s: 0,
    };
    let answers: Vec<MemberReport<(u32, Vec<HistoryPoint>)>> = ask_all(members, query).await;
    let newest = |(_, mut points): (u32, Vec<HistoryPoint>)| points.pop().unwrap_or_default();

    answers
        .into_iter()
        .map(|answer| answer.map(newest))
        .collect()
}

/// Returns the leader changes that any member remembers, newest first. Only those who may read every key see who asked
/// for one.
pub(crate) async fn leaders(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Response {
    let answers: Vec<MemberReport<Vec<LeaderChange>>> =
        ask_all(&*console.members, MemberQuery::Leaders).await;
    let known = answers.iter().filter_map(MemberReport::report).flatten();
    let mut by_term: BTreeMap<u64, &LeaderChange> = BTreeMap::new();
    for change in known {
        let found = by_term.entry(change.term).or_insert(change);
        if found.cause == LeaderChangeCause::Unknown {
            *found = change;
        }
    }

    let mut changes: Vec<LeaderChange> = by_term.into_values().rev().cloned().collect();
    let everything = WatchedRange::prefix(b"");
    let may_read = console.source.check_read(caller.auth_info(), &everything);
    if may_read.is_err() {
        for change in &mut changes {
            if let LeaderChangeCause::Requested { by } = &mut change.cause {
                by.clear();
            }
        }
    }

    json_response(&changes)
}

pub(crate) async fn disk(State(console): ConsoleStateExt) -> Response {
    let answers: Vec<MemberReport<DiskReport>> =
        ask_all(&*console.members, MemberQuery::Disk).await;
    json_response(&answers)
}

/// Returns what takes the room under a prefix, largest first, for those who may read every key.
pub(crate) async fn prefixes(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<PrefixQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let everything = WatchedRange::prefix(b"");
    console.source.check_read(caller.auth_info(), &everything)?;
    let prefix = parameters(query)?.parse()?;
    let own = console.members.members().into_iter().find(|it| it.is_self);
    let own = own.ok_or_else(|| ApiError::new(ErrorCode::Unavailable, "the member is starting"))?;
    let query = MemberQuery::PrefixUsage {
        prefix64: base64::encode_url(&prefix),
    };
    let usage: Result<Vec<PrefixUsage>, String> = ask_one(&*console.members, own.id, query).await;
    let usage = usage.map_err(|reason| ApiError::new(ErrorCode::Unavailable, reason))?;
    Ok(json_response(&usage))
}

/// Returns the last requests that took long, of each member, newest first. They name keys, so only those who may read
/// every key see them.
pub(crate) async fn slow(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ApiError> {
    let everything = WatchedRange::prefix(b"");
    console.source.check_read(caller.auth_info(), &everything)?;
    let answers: Vec<MemberReport<Vec<SlowRequest>>> =
        ask_all(&*console.members, MemberQuery::SlowRequests).await;
    Ok(json_response(&answers))
}
