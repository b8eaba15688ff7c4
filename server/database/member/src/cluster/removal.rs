//! Removal of a member, which may have the only copy of changes that the backups lack.

use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::{Error, MemberId};
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_proto::kvorumpb::member_op::Op;
use kvorum_proto::{AuditOperation, etcdserverpb as pb};
use tokio::sync::{mpsc, oneshot};
use tracing::warn;

use super::membership::op;
use crate::handle::ClusterHandle;
use crate::state::planned_removal::PlannedRemoval;

/// Result of a removal.
#[derive(Debug)]
pub struct Removal {
    /// The remaining members.
    pub members: Vec<pb::Member>,
    /// Names the changes that the backups may have lost with the member.
    pub loss: Option<String>,
}

impl ClusterHandle<'_> {
    /// Returns a receiver for the removals that are requested on this member, replacing any earlier receiver.
    #[must_use]
    pub fn planned_removals(self) -> mpsc::Receiver<PlannedRemoval> {
        self.handle.shared.planned_removals.subscribe()
    }

    /// Like [`Self::remove`], but returns only the remaining members.
    ///
    /// # Errors
    /// Returns the errors of `remove`.
    pub async fn member_remove(
        self,
        caller: &AuthInfo,
        id: MemberId,
    ) -> Result<Vec<pb::Member>, Error> {
        Ok(self.remove(caller, id).await?.members)
    }

    /// Removes a member once another one has copied its unsaved changes. If none can, this records the loss.
    ///
    /// # Errors
    /// Returns the errors of [`Self::remove_immediately`].
    pub async fn remove(self, caller: &AuthInfo, id: MemberId) -> Result<Removal, Error> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;

        let removal = self.remove_immediately(caller, id);
        self.after_handover(id, Box::pin(removal)).await
    }

    /// Runs a `removal` of the member `id`, once another one has copied its unsaved changes or has failed to.
    pub(super) async fn after_handover(
        self,
        id: MemberId,
        removal: impl Future<Output = Result<Vec<pb::Member>, Error>>,
    ) -> Result<Removal, Error> {
        let (lost, prepared) = oneshot::channel();
        let planned = PlannedRemoval { member: id, lost };
        drop(self.handle.shared.planned_removals.push(planned));
        let mut lost = prepared.await.unwrap_or_default();

        // A member that has removed itself can no longer write to the audit log.
        let mut loss = None;
        if let Some(revisions) = lost.take_if(|_| id == self.handle.identity().member_id) {
            loss = Some(self.report_loss(id, revisions).await);
        }

        let members = removal.await?;
        if let Some(revisions) = lost {
            loss = Some(self.report_loss(id, revisions).await);
        }
        Ok(Removal { members, loss })
    }

    /// Removes a member, whatever only it has. Its ID is never reused.
    ///
    /// # Errors
    /// Returns an error if the member does not exist, the cluster could lose its quorum, or the caller lacks the role
    /// root.
    pub async fn remove_immediately(
        self,
        caller: &AuthInfo,
        id: MemberId,
    ) -> Result<Vec<pb::Member>, Error> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        self.change(caller, vec![op(Op::Remove(id.0))]).await
    }

    async fn report_loss(self, id: MemberId, (first, last): (i64, i64)) -> String {
        warn!(
            member = %id,
            from_revision = first,
            to_revision = last,
            "a leaving member may have the only copy of unsaved changes"
        );

        let identity = self.handle.identity();
        let loss = format!(
            "revisions {first} to {last} may be missing from the backups: they were not saved before the removal of member {id}, \
             and no reachable member could keep them"
        );
        let event = AuditEvent {
            from: identity.name.clone(),
            operation: AuditOperation::BackupGapFound.into(),
            result: "ok".to_owned(),
            detail: loss.clone(),
            ..AuditEvent::default()
        };

        if let Err(error) = self.handle.audit(event).await {
            warn!(%error, "failed to write audit event");
        }
        loss
    }
}
