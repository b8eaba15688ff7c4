//! The replica while its thread waits for input. An I/O thread can then serve a sole voter's lease request itself, which saves
//! two thread switches.

use kvorum_core::replica::{Replica, ReplicaRequest, ReplicaResponse};
use kvorum_host::MonotonicClock;
use parking_lot::Mutex;

/// Holds the replica between two passes.
#[derive(Debug, Default)]
pub(crate) struct IdleReplica(Mutex<Option<Box<Replica>>>);

impl IdleReplica {
    pub(crate) fn lend(&self, replica: Box<Replica>) {
        *self.0.lock() = Some(replica);
    }

    pub(crate) fn take_back(&self) -> Box<Replica> {
        let replica = self.0.lock().take();
        replica.expect("only the thread that has lent the replica takes it")
    }

    /// Calls [`Replica::try_request`] unless another thread has the replica. Never waits.
    pub(crate) fn try_request(
        &self,
        request: ReplicaRequest,
        clock: &MonotonicClock,
    ) -> Option<ReplicaResponse> {
        // The clock is read under the lock, so that the replica's time never goes backward.
        let mut replica = self.0.try_lock()?;
        replica.as_mut()?.try_request(request, clock.now_ms())
    }
}
