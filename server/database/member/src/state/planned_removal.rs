//! The removal of a member, while it waits for the components above the member.

use kvorum_core::MemberId;
use tokio::sync::oneshot;

/// A removal that proceeds once this is dropped.
#[derive(Debug)]
pub struct PlannedRemoval {
    /// The member that leaves.
    pub member: MemberId,
    pub(crate) lost: oneshot::Sender<Option<(i64, i64)>>,
}

impl PlannedRemoval {
    /// Lets the removal proceed. `lost` is the first and last revision that only the leaving member may have.
    pub fn proceed(self, lost: Option<(i64, i64)>) {
        // The request may have been canceled.
        let _ = self.lost.send(lost);
    }
}
