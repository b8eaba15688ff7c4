//! Ties the changes of an administrative request to the credentials with which it was admitted.
//!
//! Such a request runs with all rights, and can take long: its body may arrive late, or it may wait for a quorum. The member
//! that admits it may also be behind, or have no state yet. **Invariant: a request changes nothing unless its credentials are
//! accepted by a state that has all changes from before its arrival.** Every read barrier of the request checks them again,
//! and no proposal is made before one has passed. From feature level 2 on, the state machine checks them too, which covers
//! a revocation while the request runs. At any level, it rejects the commands of a request from before a lockout.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_core::Error;
use kvorum_core::requester::check_requester;
use kvorum_proto::kvorumpb::{PresentedKey, Requester, command::Op, console_op};
use tokio::time::timeout;

use crate::handle::MemberHandle;

/// How long a request waits for a quorum before it is served from this member's state.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

tokio::task_local! {
    static ADMISSION: Admission;
}

/// The access epoch and the credentials of a request.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    epoch: u64,
    /// `None` on the admin socket, and for the member's own work.
    admitted: Option<Arc<Admitted>>,
}

#[derive(Debug)]
struct Admitted {
    requester: Requester,
    /// The credentials were accepted after a read barrier.
    is_confirmed: AtomicBool,
}

impl Admission {
    /// Returns the admission of the request that this task serves, to pass it on to another task.
    #[must_use]
    pub fn current() -> Self {
        ADMISSION.try_with(Clone::clone).unwrap_or_default()
    }

    /// Adds the credentials: the key of the connection, and the user whose root role authorizes the request.
    #[must_use]
    pub fn relying_on(self, key: Option<&PresentedKey>, root_user: Option<&str>) -> Self {
        let admitted = (key.is_some() || root_user.is_some()).then(|| Admitted {
            requester: Requester {
                key: key.cloned(),
                root_user: root_user.unwrap_or_default().to_owned(),
            },
            is_confirmed: AtomicBool::new(false),
        });

        Self {
            admitted: admitted.map(Arc::new),
            ..self
        }
    }

    /// Runs a request, and marks the commands that it proposes.
    pub async fn scope<F: Future>(self, request: F) -> F::Output {
        ADMISSION.scope(self, request).await
    }

    /// Returns the admission for a command of the current task. The audit log also records what was rejected.
    pub(crate) fn for_command(op: &Op) -> Self {
        match op {
            Op::Console(change) if matches!(change.op, Some(console_op::Op::Audit(_))) => {
                Self::default()
            }
            _ => Self::current(),
        }
    }

    pub(crate) const fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(crate) fn requester(&self) -> Option<Requester> {
        Some(self.admitted.as_ref()?.requester.clone())
    }

    /// Checks the credentials before a proposal. Returns them, so that the state machine can check them too.
    pub(crate) async fn authorize(
        &self,
        member: &MemberHandle,
    ) -> Result<Option<Requester>, Error> {
        let Some(admitted) = &self.admitted else {
            return Ok(None);
        };

        if admitted.is_confirmed.load(Ordering::SeqCst) {
            admitted.check(member)?;
        } else {
            // Boxed, so that this rare path does not enlarge the future of every write.
            Box::pin(member.read_barrier()).await?;
        }

        Ok(Some(admitted.requester.clone()))
    }

    /// Checks the credentials of the current task's request. Call it after a read barrier.
    pub(crate) fn confirm(member: &MemberHandle) -> Result<(), Error> {
        if let Some(admitted) = Self::current().admitted {
            admitted.check(member)?;
            admitted.is_confirmed.store(true, Ordering::SeqCst);
        }
        Ok(())
    }
}

impl Admitted {
    fn check(&self, member: &MemberHandle) -> Result<(), Error> {
        check_requester(&self.requester, &member.ca_state(), &member.auth().store())
    }
}

impl MemberHandle {
    /// Returns the admission of a new request. Call it before the caller is authenticated.
    #[must_use]
    pub fn admission(&self) -> Admission {
        Admission {
            epoch: self.shared.replicated.ca().access_epoch(),
            admitted: None,
        }
    }

    /// Returns `true` if this member has applied all revocations from before it joined. One that is still copying the state
    /// would accept every certificate of its CA.
    #[must_use]
    pub fn has_joined_state(&self) -> bool {
        let own = self.identity().member_id.0;
        let is_listed = self.members().iter().any(|member| member.id == own);
        is_listed && (self.shared.keys.source().is_none() || self.ca_state().is_initialized())
    }

    /// Like [`Self::confirm_admission`], for a request that reaches beyond this member's state. A member that has missed
    /// a revocation has nothing that was written after it, but the backups and the notification channels may.
    ///
    /// # Errors
    /// Fails if the credentials are no longer accepted, or there is no quorum to confirm them.
    pub async fn confirm_admission_by_quorum(&self) -> Result<(), Error> {
        if Admission::current().admitted.is_none() {
            return Ok(());
        }
        self.read_barrier_across_elections().await
    }

    /// Checks the credentials of the current task's request against the cluster's latest state, before it is served.
    /// `is_change` is false for a request that only reads.
    ///
    /// Without a quorum, a member that has data goes by its own state, so that it can be diagnosed and recovered. The
    /// request can then propose nothing.
    ///
    /// # Errors
    /// Fails if the credentials are no longer accepted, or this member is still catching up.
    pub async fn confirm_admission(&self, is_change: bool) -> Result<(), Error> {
        let is_alone = || self.leader() == 0 && self.has_joined_state();
        let is_current_enough = self.is_ready() && !is_change;
        if Admission::current().admitted.is_none() || is_current_enough || is_alone() {
            return Ok(());
        }

        let confirmed = timeout(QUORUM_TIMEOUT, self.read_barrier()).await;
        match confirmed.unwrap_or(Err(Error::NoLeader)) {
            Err(error) if error.is_temporary() && (self.is_ready() || is_alone()) => Ok(()),
            confirmed => confirmed,
        }
    }
}
