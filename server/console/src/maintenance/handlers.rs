//! Compactions and alarms. Every attempted change is recorded in the audit log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_console_api::space::find_alarm_obstacle;
use kvorum_console_api::{
    Alarm, CompactRequest, DiskReport, Empty, ErrorCode, KeptHistory, MemberReport, format,
    parse_hex_id,
};
use kvorum_member::{ConnectionInfo, Error};
use kvorum_proto::etcdserverpb::{AlarmMember, AlarmType};
use serde::Deserialize;

use crate::audit_record::{AuditRecord, record, to_the_end};
use crate::error::ApiError;
use crate::login::{Caller, Posted};
use crate::members::queries::{MemberQuery, ask_all};
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::web::response::{json_response, parameters};

/// Interval between checks for room after a compaction.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which every member that answers has begun a compaction.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the alarm is left to the administrator, in case a compaction cannot go on.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3600);

/// Parameters of `GET /admin/v1/compactions`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct PlansQuery {
    /// Number of revisions to keep in one of the compactions.
    keep: i64,
}

/// Describes the compactions to choose from: those that keep the last hour, the given number of revisions, or nothing.
pub(crate) async fn plans(
    State(console): ConsoleStateExt,
    query: Result<Query<PlansQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let kept = vec![
        KeptHistory::LastHour,
        KeptHistory::Revisions(parameters(query)?.keep.max(1).unsigned_abs()),
        KeptHistory::Revisions(0),
    ];
    let plans = console.source.plan_compactions(kept).await;
    Ok(json_response(&plans.map_err(refusal)?))
}

pub(crate) async fn compact(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(wish): Posted<CompactRequest>,
) -> Result<Response, ApiError> {
    to_the_end(async move {
        let compacted = console
            .source
            .compact(caller.auth_info(), wish.revision)
            .await;
        let compacted = compacted.map_err(refusal);
        let attempt = AuditRecord {
            what: "history compacted",
            detail: format!("at revision {}", format::signed(wish.revision)),
        };
        record(&console.gate, &caller, &peer, attempt, &compacted).await?;
        compacted?;
        if wish.clear_alarm {
            tokio::spawn(clear_once_solved(console, caller, peer));
        }

        Ok(())
    })
    .await?;
    Ok(json_response(&Empty {}))
}

pub(crate) async fn clear_alarm(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    Posted(alarm): Posted<Alarm>,
) -> Result<Response, ApiError> {
    to_the_end(async move {
        let obstacle = if alarm.kind == AlarmType::Nospace.as_str_name() {
            find_alarm_obstacle(&disks(&console).await)
        } else {
            None
        };
        let obstacle = obstacle.map(|reason| ApiError::new(ErrorCode::Conflict, reason));
        clear(&console, &caller, &peer, &alarm, obstacle).await
    })
    .await?;
    Ok(json_response(&Empty {}))
}

/// Clears the alarms about space as soon as all members have room again. Gives up if there is still none once the old
/// versions are removed.
async fn clear_once_solved(console: Arc<ConsoleState>, caller: Caller, peer: ConnectionInfo) {
    let begun = Instant::now();
    loop {
        let mut alarms = console.source.overview().alarms;
        alarms.retain(|alarm| alarm.kind == AlarmType::Nospace.as_str_name());
        let disks = disks(&console).await;
        let is_done = |alarm: &Alarm| {
            let mut of_member = disks
                .iter()
                .filter(|disk| disk.member_id == alarm.member_id);
            of_member.any(|disk| disk.report().is_some_and(|disk| !disk.is_compacting))
        };
        if alarms.iter().all(is_done) && find_alarm_obstacle(&disks).is_none() {
            for alarm in alarms {
                // The result is in the audit log, and the alarm on the page.
                let _ = clear(&console, &caller, &peer, &alarm, None).await;
            }
            return;
        }

        let mut answered = disks.iter().filter_map(MemberReport::report);
        let timeout = if answered.any(|disk| disk.is_compacting) {
            REMOVAL_TIMEOUT
        } else {
            BEGIN_TIMEOUT
        };
        if begun.elapsed() > timeout {
            return;
        }

        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn disks(console: &ConsoleState) -> Vec<MemberReport<DiskReport>> {
    ask_all(&*console.members, MemberQuery::Disk).await
}

/// Clears an alarm unless there is an obstacle, and records the attempt.
async fn clear(
    console: &ConsoleState,
    caller: &Caller,
    peer: &ConnectionInfo,
    alarm: &Alarm,
    obstacle: Option<ApiError>,
) -> Result<(), ApiError> {
    let kind = AlarmType::from_str_name(&alarm.kind).filter(|kind| *kind != AlarmType::None);
    let kind = kind.ok_or_else(|| ApiError::invalid("kind is not NOSPACE or CORRUPT"))?;
    let member_id = parse_hex_id(&alarm.member_id);
    let member_id = member_id.ok_or_else(|| ApiError::invalid("member_id is not hexadecimal"))?;
    let raised = AlarmMember {
        member_id,
        alarm: kind.into(),
    };

    let cleared = match obstacle {
        Some(obstacle) => Err(obstacle),
        None => console
            .source
            .clear_alarm(caller.auth_info(), raised)
            .await
            .map_err(refusal),
    };
    let attempt = AuditRecord {
        what: "alarm cleared",
        detail: format!("{} of member {member_id:x}", alarm.kind),
    };
    record(&console.gate, caller, peer, attempt, &cleared).await?;
    cleared
}

/// Says why the cluster has refused a change, and what to do about it.
fn refusal(error: Error) -> ApiError {
    let (code, message) = match error {
        Error::Compacted => (
            ErrorCode::Conflict,
            "the history is compacted up to this revision already",
        ),
        Error::FutureRevision => (
            ErrorCode::FutureRevision,
            "this revision does not exist yet",
        ),
        Error::Corrupt => (
            ErrorCode::Conflict,
            "the alarm CORRUPT is raised, so that nothing is changed: clear it first",
        ),
        Error::NoLeader
        | Error::NotExecuted
        | Error::NotLeader
        | Error::LeaderChanged
        | Error::Timeout => (
            ErrorCode::Unavailable,
            "the cluster has not confirmed it in time, and may still do it: check that most voters answer, and try again",
        ),
        other => return ApiError::new(ErrorCode::Unavailable, other.to_string()),
    };
    ApiError::new(code, message)
}
