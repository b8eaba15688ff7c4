//! A member with a full disk in a cluster whose other disks have space.
//!
//! Clients spread their requests over all members, and do not retry a write that is rejected for lack of space. So while a
//! majority of the voters can store writes, a full member passes them on. Once it can no longer apply them, it withdraws:
//! it turns applications away, as a joining member does, until it has caught up.
//!
//! Without such a majority it does neither, so that its reserve is left for the deletions that free the space.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_core::Error;
use kvorum_core::MemberId;
use tokio::time::{sleep, timeout};

use crate::handle::MemberHandle;

/// Space for puts from which a peer counts toward the majority, in bytes.
const AMPLE_BYTES: u64 = 64 << 20;
/// A member passes on this fraction of the majority's space between two reports. The rest is for the others' own clients.
const SPACE_DIVISOR: u64 = 8;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl MemberHandle {
    /// Returns the disk space that is left for puts, in bytes. It excludes the reserve for deletions and compactions.
    #[must_use]
    pub fn put_space_bytes(&self) -> u64 {
        let disk = &self.shared.disk;
        if disk.is_full() { 0 } else { disk.space() }
    }

    /// Records the [`Self::put_space_bytes`] of other members. One that is missing counts as full.
    pub fn set_peer_space(&self, put_bytes: BTreeMap<MemberId, u64>) {
        let peers = &self.shared.peer_disks;
        *peers.put_bytes.lock() = put_bytes;

        let bytes = self.majority_space_bytes();
        peers.gate.set_full(bytes < AMPLE_BYTES);
        peers.gate.set_space(bytes / SPACE_DIVISOR);
    }

    /// Returns `true` if writes can commit without this member's disk.
    #[must_use]
    pub fn has_majority_with_space(&self) -> bool {
        self.majority_space_bytes() >= AMPLE_BYTES
    }

    /// Returns the space that each of a majority of the voters has. Only peers that are online count.
    fn majority_space_bytes(&self) -> u64 {
        let reported = self.shared.peer_disks.put_bytes.lock().clone();
        let voters = self
            .members()
            .into_iter()
            .filter(|member| !member.is_learner);
        let mut spaces = Vec::from_iter(voters.map(|voter| {
            let id = MemberId(voter.id);
            let is_online = self.cluster().offline(id).is_none();
            reported
                .get(&id)
                .copied()
                .filter(|_| is_online)
                .unwrap_or(0)
        }));

        spaces.sort_unstable_by(|a, b| b.cmp(a));
        spaces.get(spaces.len() / 2).copied().unwrap_or(0)
    }

    /// Admits a write of this size to this member's disk, or else to those of a majority.
    pub(super) async fn admit_to_disk(&self, bytes: usize) -> Result<(), Error> {
        let limit = self.shared.options.request_timeout();
        match self.shared.disk.admit(bytes, limit).await {
            Err(Error::NoSpace) if self.has_majority_with_space() => {
                self.shared.peer_disks.gate.admit(bytes, limit).await
            }
            admitted => admitted,
        }
    }

    /// Returns `true` while this member turns applications away.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.shared.peer_disks.is_withdrawn.load(Ordering::SeqCst)
    }

    /// Waits until [`Self::is_withdrawn`] has this value.
    pub async fn wait_withdrawn(&self, expected: bool) {
        loop {
            let changed = self.shared.peer_disks.withdrawal_changed.notified();
            if self.is_withdrawn() == expected {
                return;
            }
            changed.await;
        }
    }

    /// Withdraws this member while its full disk keeps it behind the others. Completes when the member stops.
    pub async fn withdraw_while_full(&self) {
        while !self.shared.is_stopping() {
            sleep(CHECK_INTERVAL).await;

            let was_withdrawn = self.is_withdrawn();
            // Once it is behind, it could serve no read either, so it stays away for as long as another member leads.
            let is_follower = ![0, self.identity().member_id.0].contains(&self.leader());
            let has_substitute = self.has_majority_with_space() || was_withdrawn && is_follower;
            let should_withdraw = (was_withdrawn || self.shared.disk.is_full())
                && has_substitute
                && !self.keeps_up().await;
            if should_withdraw == was_withdrawn {
                continue;
            }

            let peers = &self.shared.peer_disks;
            peers.is_withdrawn.store(should_withdraw, Ordering::SeqCst);
            peers.withdrawal_changed.notify_waiters();
            if should_withdraw {
                tracing::warn!(
                    "the disk is too full to apply writes; leaving applications to the other members"
                );
            } else {
                tracing::info!("serving applications again");
            }
        }
    }

    /// Returns `true` if this member applies what the cluster has committed within an election timeout.
    async fn keeps_up(&self) -> bool {
        let (_, limit) = self.election_timeouts();
        timeout(limit, self.read_barrier()).await == Ok(Ok(()))
    }
}
