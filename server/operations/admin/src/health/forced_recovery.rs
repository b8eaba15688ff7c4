//! The warning that lasts from a forced recovery until the cluster has its former size, or until it is dismissed.

use kvorum_admin_api::health::CheckSeverity::Warning;
use kvorum_admin_api::health::{CheckName, HealthCheck};
use kvorum_core::console::RECOVERY_RECORD;
use kvorum_member::{AdminError, MemberHandle};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{AuditEvent, RecordPut, console_op::Op};

use super::tracker::link;
use crate::audit::Actor;

/// Recovery that is not finished.
struct Progress {
    voters: usize,
    former_voters: usize,
    record_version: u64,
}

fn progress(handle: &MemberHandle) -> Option<Progress> {
    let console = handle.console();
    let record = console.record(RECOVERY_RECORD)?;
    Some(Progress {
        former_voters: std::str::from_utf8(&record.value).ok()?.parse().ok()?,
        voters: handle
            .members()
            .iter()
            .filter(|member| !member.is_learner)
            .count(),
        record_version: record.version,
    })
}

pub(crate) fn check(handle: &MemberHandle) -> Option<HealthCheck> {
    let Progress {
        voters,
        former_voters,
        ..
    } = progress(handle)?;
    let detail = format!(
        "After a forced recovery, the cluster has {voters} of its former {former_voters} voters. Verify the data with \
         your applications and take a backup. Then run `kvorum recover set-aside` on each other host, and add the \
         host as a new member."
    );

    let check = HealthCheck::new(
        CheckName::ForcedRecovery,
        Warning,
        "Recovery incomplete",
        detail,
    );
    (voters < former_voters).then(|| check.with_remedy(link("Add member", "/members?add=1")))
}

/// Finishes a recovery once the size is back, so that a later removal of a member does not revive the warning.
pub(crate) async fn finish_if_complete(handle: &MemberHandle) {
    let is_complete =
        progress(handle).is_some_and(|progress| progress.voters >= progress.former_voters);
    let is_leader = handle.status().leader == handle.identity().member_id.0;
    if is_complete
        && is_leader
        && let Err(error) = finish(handle, None).await
    {
        tracing::debug!(%error, "failed to finish the recovery; retrying");
    }
}

/// Ends the warning of the last recovery. A later recovery warns again.
pub async fn finish(handle: &MemberHandle, by: Option<&Actor>) -> Result<(), AdminError> {
    let Some(Progress {
        voters,
        former_voters,
        record_version,
    }) = progress(handle)
    else {
        return Ok(());
    };

    let record = RecordPut {
        name: RECOVERY_RECORD.to_owned(),
        expected_version: record_version,
        ..RecordPut::default()
    };
    let event = AuditEvent {
        actor: by.map(|actor| actor.name.clone()).unwrap_or_default(),
        from: by.map(|actor| actor.source.clone()).unwrap_or_default(),
        operation: AuditOperation::RecoveryFinished.into(),
        result: "ok".to_owned(),
        detail: format!("with {voters} of {former_voters} voters"),
        ..AuditEvent::default()
    };

    for op in [Op::Record(record), Op::Audit(event)] {
        let changed = handle.console_change(op).await;
        changed.map_err(|error| AdminError::unavailable(error.to_string()))?;
    }
    Ok(())
}
