//! Requests that a sole voter serves in one step. No other leader can exist, so they need neither a message nor a pass.

use super::Replica;
use super::forwarding::{LeaseRequest, LeaseRequestKind};
use super::lease_requests::to_replica_response;
use super::request::{ReplicaRequest, ReplicaResponse};

impl Replica {
    /// Returns `true` if this member is the only voter, and has applied every write that any member has acknowledged.
    #[must_use]
    pub fn is_sole_authority(&self) -> bool {
        // A learner may have applied committed entries first, and acknowledged them to its clients.
        let is_behind_learner = || {
            self.applied < self.node.committed() && self.state_machine.members().iter().count() > 1
        };

        self.node.is_sole_voter()
            && self.confirmed_term == Some(self.node.leadership().term)
            && self.forked_from.is_none()
            && !is_behind_learner()
    }

    /// Returns the response to a request that needs no `advance` and little time. After `None`, pass the request to
    /// `handle_request`.
    pub fn try_request(&mut self, request: ReplicaRequest, now_ms: u64) -> Option<ReplicaResponse> {
        // After a pause of the process, the next tick must first restart the lease timers.
        let was_paused =
            now_ms.saturating_sub(self.last_tick_ms) > self.options.election_timeout_ms;
        if was_paused || !self.is_sole_authority() {
            return None;
        }

        let (lease, kind, caller) = match request {
            ReplicaRequest::ReadIndex(_) => return Some(ReplicaResponse::ReadReady),
            ReplicaRequest::KeepAlive(_, lease, caller) => {
                (lease, LeaseRequestKind::KeepAlive, caller)
            }
            ReplicaRequest::LeaseTimeToLive(_, lease, with_keys @ false, caller) => {
                (lease, LeaseRequestKind::TimeToLive { with_keys }, caller)
            }
            _ => return None,
        };

        let request = LeaseRequest {
            lease,
            kind,
            caller,
        };
        let response = self.execute_lease_request(&request, now_ms)?;
        Some(to_replica_response(response, Some(kind)))
    }
}
