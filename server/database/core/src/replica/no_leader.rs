//! Request handling while no leader is reachable. Requests are rejected early, so that clients try another member.

use super::Replica;
use crate::error::Error;
use crate::types::MemberId;

impl Replica {
    /// Returns `true` if this member is the leader or has a connection to the leader.
    pub(super) fn can_reach_leader(&self) -> bool {
        let leader = MemberId(self.leadership.leader);
        self.leadership.is_leader || self.membership.build(leader).is_some()
    }

    /// Rejects the requests that are safe to retry, once the leader has been missing for longer than an election takes.
    pub(super) fn reject_without_leader(&mut self, now_ms: u64) {
        if self.can_reach_leader() {
            self.leaderless_since_ms = None;
            return;
        }

        let election_timeout_ms = self.options.election_timeout_ms;
        if now_ms - *self.leaderless_since_ms.get_or_insert(now_ms) < 2 * election_timeout_ms {
            return;
        }

        // clientv3 makes 100 attempts, 25 ms apart. Delay each rejection a little, or a client with a single endpoint
        // would exhaust its attempts long before its deadline.
        let before_ms = now_ms - election_timeout_ms / 4;
        let reads = self.reads.take_unconfirmed(before_ms);
        self.rejected
            .extend(reads.into_iter().map(|id| (id, Error::NoLeader)));

        let requests = self.pending_requests.take_retryable(before_ms);
        // Internal commands (ID 0) have no client. The member proposes them again by itself.
        self.rejected
            .extend(requests.into_iter().filter(|(id, _)| id.0 != 0));
    }
}
