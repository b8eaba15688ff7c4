//! Ties the commands of an administrative request to the moment at which its caller was authenticated.
//!
//! Such a request runs with all rights, and can take long: its body may arrive late, or it may wait for a quorum. If a
//! lockout has withdrawn access in the meantime, the state machine rejects its commands.

use kvorum_proto::kvorumpb::{command::Op, console_op};

use crate::handle::MemberHandle;

tokio::task_local! {
    static ADMISSION: Admission;
}

/// The access epoch of a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Admission(u64);

impl Admission {
    /// Returns the admission of the request that this task serves, to pass it on to another task.
    #[must_use]
    pub fn current() -> Self {
        ADMISSION.try_with(Clone::clone).unwrap_or_default()
    }

    /// Runs a request, and marks the commands that it proposes.
    pub async fn scope<F: Future>(self, request: F) -> F::Output {
        ADMISSION.scope(self, request).await
    }
}

impl MemberHandle {
    /// Returns the admission of a new request. Call it before the caller is authenticated.
    #[must_use]
    pub fn admission(&self) -> Admission {
        Admission(self.shared.ca_state.borrow().access_epoch())
    }
}

/// Returns the epoch for a command of the current task. The audit log also records what was rejected.
pub(crate) fn access_epoch(op: &Op) -> u64 {
    match op {
        Op::Console(change) if matches!(change.op, Some(console_op::Op::Audit(_))) => 0,
        _ => Admission::current().0,
    }
}
