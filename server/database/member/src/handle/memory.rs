//! The memory pool, for listeners and for the health checks.

use std::sync::Arc;

use kvorum_core::Error;
use kvorum_telemetry::ClientOrigin;

use super::MemberHandle;
use crate::state::memory::capacity_check;
use crate::state::memory::pool::{MemoryClient, MemoryPool, StandingMemory};
use crate::state::memory::usage::MemoryUsage;

impl MemberHandle {
    /// Returns the memory pool.
    #[must_use]
    pub fn memory(&self) -> &Arc<MemoryPool> {
        &self.shared.memory.pool
    }

    /// Charges a client for a connection or a stream. Waits if requests in progress hold that memory. The health check
    /// names `origin` if it is rejected.
    ///
    /// # Errors
    /// Returns `TooManyWatchers` if the client may have no more, and `MemoryLimit` if the wait times out.
    pub async fn hold_memory(
        &self,
        client: &Arc<MemoryClient>,
        origin: &ClientOrigin,
        bytes: usize,
    ) -> Result<StandingMemory, Error> {
        self.shared.memory.wait_for_room(bytes).await?;
        self.hold_reserved_memory(client, origin, bytes)
    }

    /// Like [`Self::hold_memory`], for memory that a request has already reserved, and that may outlast it.
    ///
    /// # Errors
    /// Returns `TooManyWatchers` if the client may have no more.
    pub fn hold_reserved_memory(
        &self,
        client: &Arc<MemoryClient>,
        origin: &ClientOrigin,
        bytes: usize,
    ) -> Result<StandingMemory, Error> {
        let mut memory = client.standing();
        capacity_check::admit_standing(self.local_checks(), &mut memory, (bytes, None), origin)?;
        Ok(memory)
    }

    /// Records the pools of all other members by their IDs, with `None` for one that has not reported. New keys and leases
    /// must fit into these too.
    pub fn set_peer_memory(&self, reports: &[(u64, Option<MemoryUsage>)]) {
        self.shared.memory.set_peers(reports);
    }
}
