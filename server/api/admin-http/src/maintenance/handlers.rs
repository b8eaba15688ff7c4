//! Compactions and alarms. Every attempted change is recorded in the audit log.

use std::time::{Duration, Instant};

use kvorum_admin::{Actor, Admin, queries};
use kvorum_admin_api::queries::CompactionQuery;
use kvorum_admin_api::space::alarm_clear_blocker;
use kvorum_admin_api::{
    Alarm, CompactRequest, CompactionPlan, DiskReport, ErrorCode, HistoryRetention, MemberReport,
    format,
};
use kvorum_keys::inspect::Inspector;
use kvorum_member::{AdminError, Error};
use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::etcdserverpb::{AlarmRequest, AlarmType, CompactionRequest};

use crate::call::Call;

/// Interval between checks for free space after a compaction.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time within which every reachable member is expected to start compacting.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the alarm is left to the administrator, in case the compaction is stuck.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3600);

/// Previews three compactions, which keep the last hour, the given number of revisions, or no history.
pub(crate) async fn plans(
    Call { console, .. }: Call,
    query: CompactionQuery,
) -> Result<Vec<CompactionPlan>, AdminError> {
    let retention = [
        HistoryRetention::LastHour,
        HistoryRetention::Revisions(query.keep.max(1).unsigned_abs()),
        HistoryRetention::Revisions(0),
    ];
    let inspector = Inspector::new(&console.member);

    // Planning scans all keys and reads some values from disk.
    let plans = inspector.run(move |inspector| inspector.plan_compactions(&retention));
    plans.await.map_err(api_error)
}

pub(crate) async fn compact(
    admin: Admin,
    actor: Actor,
    request: CompactRequest,
) -> Result<(), AdminError> {
    let detail = format!("at revision {}", format::signed(request.revision));
    let compact = async move |admin: Admin, actor: Actor| {
        let auth_info = admin.store.current(actor.auth_info.clone());
        let compaction = CompactionRequest {
            revision: request.revision,
            physical: false,
        };
        admin
            .member
            .compact(&auth_info, compaction)
            .await
            .map_err(api_error)?;

        if request.clear_alarm {
            tokio::spawn(clear_when_resolved(admin, actor));
        }
        Ok(())
    };
    admin
        .audited(actor, AuditOperation::HistoryCompacted, detail, compact)
        .await
}

pub(crate) async fn clear_alarm(
    admin: Admin,
    actor: Actor,
    alarm: Alarm,
) -> Result<(), AdminError> {
    let blocker = if alarm.kind == AlarmType::Nospace.as_str_name() {
        alarm_clear_blocker(&disks(&admin).await)
    } else {
        None
    };
    clear(admin, actor, &alarm, blocker).await
}

/// Clears the `NOSPACE` alarms as soon as all members have free space again. Gives up if there is still none after the
/// compaction.
async fn clear_when_resolved(admin: Admin, actor: Actor) {
    let started = Instant::now();
    loop {
        let mut alarms = admin.overview().alarms;
        alarms.retain(|alarm| alarm.kind == AlarmType::Nospace.as_str_name());
        let disks = disks(&admin).await;
        let is_done = |alarm: &Alarm| {
            let mut member_disks = disks
                .iter()
                .filter(|disk| disk.member_id == alarm.member_id);
            member_disks.any(|disk| disk.report().is_some_and(|disk| !disk.is_compacting))
        };
        if alarms.iter().all(is_done) && alarm_clear_blocker(&disks).is_none() {
            for alarm in alarms {
                // A failure is recorded in the audit log, and the alarm stays visible.
                let _ = clear(admin.clone(), actor.clone(), &alarm, None).await;
            }
            return;
        }

        let mut reports = disks.iter().filter_map(MemberReport::report);
        let timeout = if reports.any(|disk| disk.is_compacting) {
            REMOVAL_TIMEOUT
        } else {
            START_TIMEOUT
        };
        if started.elapsed() > timeout {
            return;
        }

        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn disks(admin: &Admin) -> Vec<MemberReport<DiskReport>> {
    admin.queries.query_all(queries::Disk).await
}

/// Clears an alarm unless there is a `blocker`, and audits the attempt.
async fn clear(
    admin: Admin,
    actor: Actor,
    alarm: &Alarm,
    blocker: Option<String>,
) -> Result<(), AdminError> {
    let kind = AlarmType::from_str_name(&alarm.kind)
        .filter(|kind| *kind != AlarmType::None)
        .ok_or_else(|| AdminError::invalid("kind is not NOSPACE or CORRUPT"))?;
    let member_id = alarm.member_id;
    let request = AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        member_id: member_id.0,
        alarm: kind.into(),
    };

    let detail = format!("{} of member {member_id}", alarm.kind);
    let clear = async move |admin: Admin, actor: Actor| {
        if let Some(reason) = blocker {
            return Err(AdminError::conflict(reason));
        }
        let auth_info = admin.store.current(actor.auth_info);
        let cleared = admin.member.maintenance().alarm(&auth_info, request).await;
        cleared.map(drop).map_err(api_error)
    };
    admin
        .audited(actor, AuditOperation::AlarmCleared, detail, clear)
        .await
}

/// Converts a maintenance error to an API error with advice.
fn api_error(error: Error) -> AdminError {
    let (code, message) = match error {
        Error::Compacted => (
            ErrorCode::Conflict,
            "the history is already compacted up to this revision",
        ),
        Error::FutureRevision => (
            ErrorCode::FutureRevision,
            "this revision does not exist yet",
        ),
        Error::Corrupt => (
            ErrorCode::Conflict,
            "changes are rejected while the CORRUPT alarm is active: clear it first",
        ),
        Error::NoLeader
        | Error::NotExecuted
        | Error::NotLeader
        | Error::LeaderChanged
        | Error::Timeout => (
            ErrorCode::Unavailable,
            "request timed out and may still be applied: check that a majority of voters is online, then try again",
        ),
        other => return AdminError::unavailable(other.to_string()),
    };
    AdminError::new(code, message)
}
