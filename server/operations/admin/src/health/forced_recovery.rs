//! The warning that lasts from a forced recovery until the cluster has its former size, or until it is dismissed.

use std::time::Duration;

use kvorum_admin_api::health::CheckSeverity::Warning;
use kvorum_admin_api::health::{CheckName, HealthCheck};
use kvorum_backup::RECOVERY_RECORD;
use kvorum_member::duty::{Duty, Failure, Needs};
use kvorum_member::{AdminError, MemberHandle};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;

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
    Some(Progress {
        former_voters: RECOVERY_RECORD.get(&console).ok()??,
        voters: handle
            .members()
            .iter()
            .filter(|member| !member.is_learner)
            .count(),
        record_version: RECOVERY_RECORD.version(&console),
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
#[derive(Debug)]
pub struct RecoveryCompletion;

impl Duty for RecoveryCompletion {
    const NAME: &'static str = "finish the forced recovery";
    const INTERVAL: Duration = Duration::from_secs(3);
    const NEEDS: Needs = Needs::Leader;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        if progress(member).is_some_and(|progress| progress.voters >= progress.former_voters) {
            finish(member, None).await?;
        }
        Ok(())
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

    let finished = RECOVERY_RECORD.replace(handle, record_version, None).await;
    finished.map_err(|error| AdminError::unavailable(error.to_string()))?;

    let event = AuditEvent {
        actor: by.map(|actor| actor.name.clone()).unwrap_or_default(),
        from: by.map(|actor| actor.source.clone()).unwrap_or_default(),
        operation: AuditOperation::RecoveryFinished.into(),
        result: "ok".to_owned(),
        detail: format!("with {voters} of {former_voters} voters"),
        ..AuditEvent::default()
    };
    let audited = handle.audit(event).await;
    audited.map_err(|error| AdminError::unavailable(error.to_string()))
}
