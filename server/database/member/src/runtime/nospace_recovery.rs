//! Disarms `NOSPACE` alarms once the store has space again.

use std::time::Duration;

use kvorum_admin_api::space::has_headroom;
use kvorum_core::auth::AuthInfo;
use kvorum_core::mvcc::MvccStore;
use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::etcdserverpb::{AlarmRequest, AlarmType};
use kvorum_proto::kvorumpb::AuditEvent;

use crate::duty::{Duty, Failure, Needs};
use crate::handle::{MaintenanceHandle, MemberHandle};

/// Number of consecutive checks that must find space, so that monitoring sees the alarm and it does not flap.
const CHECKS: u32 = 5;
/// Use of the quota below which the store has space, in percent.
const SPACE_PERCENT: i64 = 95;

/// Disarms `NOSPACE` alarms. If the history gives way, deleting keys is enough to clear one.
#[derive(Debug, Default)]
pub struct NospaceRecovery {
    /// Number of consecutive checks that have found space.
    checks: u32,
    /// Whether this member's alarm was raised at the last step; `None` before the first.
    was_raised: Option<bool>,
}

impl Duty for NospaceRecovery {
    const NAME: &'static str = "disarm the NOSPACE alarm";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let maintenance = member.maintenance();

        // Recorded here, because many writes can raise the same alarm concurrently.
        let is_raised = member.has_raised_nospace();
        if self.was_raised.replace(is_raised) == Some(false) && is_raised {
            let detail = "NOSPACE: writes are rejected";
            maintenance
                .record(AuditOperation::AlarmRaised, detail)
                .await;
        }

        let quota = member.shared.settings.quota_bytes();
        let fits = |store: &MvccStore| can_disarm(store.size().total(), quota);
        let alarmed = maintenance.alarms_to_disarm();

        // The history is given up only if that clears the alarm.
        let irreclaimable_bytes = member.shared.irreclaimable_usage().data_bytes;
        let has_space = !alarmed.is_empty()
            && can_disarm(irreclaimable_bytes.cast_signed(), quota)
            && member.shrink_until(fits).await == Ok(true);
        self.checks = if has_space { self.checks + 1 } else { 0 };

        if self.checks >= CHECKS {
            for member_id in alarmed {
                maintenance.disarm(member_id).await?;
            }
        }
        Ok(())
    }
}

impl MaintenanceHandle<'_> {
    async fn disarm(self, member_id: u64) -> Result<(), Failure> {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            member_id,
            alarm: AlarmType::Nospace as i32,
        };
        self.alarm(&AuthInfo::internal(), request).await?;

        tracing::info!(member = format!("{member_id:x}"), "disarmed NOSPACE alarm");
        let detail = "NOSPACE: there is enough space again";
        self.record(AuditOperation::AlarmCleared, detail).await;
        Ok(())
    }

    async fn record(self, operation: AuditOperation, detail: &str) {
        let event = AuditEvent {
            from: self.handle.identity().name.clone(),
            operation: operation.into(),
            result: "ok".to_owned(),
            detail: detail.to_owned(),
            ..AuditEvent::default()
        };
        if let Err(error) = self.handle.audit(event).await {
            tracing::warn!(%error, "failed to write audit event");
        }
    }

    /// Returns the members whose alarms this member is responsible for. Each member has its own quota and disarms its
    /// own alarm. Because any alarm blocks the whole cluster, the leader also disarms the alarms of members that are
    /// down or removed.
    fn alarms_to_disarm(self) -> Vec<u64> {
        let own = self.handle.identity().member_id.0;
        let peers = self.handle.peers();
        let is_up = |id| {
            peers
                .iter()
                .any(|peer| peer.id.0 == id && peer.is_connected)
        };

        let view = self.handle.shared.replicated.view();

        let alarms = view
            .alarms
            .iter()
            .filter(|alarm| alarm.alarm() == AlarmType::Nospace);
        let alarmed = alarms.map(|alarm| alarm.member_id);
        alarmed
            .filter(|id| *id == own || (self.handle.leader() == own && !is_up(*id)))
            .collect()
    }
}

/// Returns `true` if a store of `size` bytes leaves enough of its `quota` free. With a small quota, the free share alone
/// can be less than one request, and the next write would raise the alarm again.
fn can_disarm(size: i64, quota: i64) -> bool {
    size < quota / 100 * SPACE_PERCENT && has_headroom(size.unsigned_abs(), quota.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;

    #[test]
    fn large_quota_needs_a_free_share() {
        assert!(can_disarm(940 * MIB, 1000 * MIB));
        assert!(!can_disarm(960 * MIB, 1000 * MIB));
    }

    #[test]
    fn small_quota_needs_space_for_a_large_request() {
        assert!(can_disarm(14 * MIB, 16 * MIB));
        assert!(!can_disarm(15 * MIB, 16 * MIB));
    }
}
