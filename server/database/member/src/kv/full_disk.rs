//! Full disks in a cluster. A put needs space on a quorum, whichever member receives it.
//!
//! Clients spread their requests over all members, and do not retry a write that is rejected for lack of space. So while a
//! majority of the voters can store writes, a full member passes them on. Once it can no longer apply them, it withdraws:
//! it turns applications away, as a joining member does, until it has caught up.
//!
//! Without such a majority, all members reject puts, also those with space. The full ones thus keep their reserve for
//! the deletions that free the space.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_core::Error;
use kvorum_core::MemberId;
use tokio::time::timeout;

use crate::duty::{Duty, Failure, Needs};
use crate::handle::MemberHandle;

/// Space for puts from which a peer counts toward the majority, in bytes.
const AMPLE_BYTES: u64 = 64 << 20;
/// A member admits this fraction of the quorum's space between two reports. The rest is for the others' own clients.
const SPACE_DIVISOR: u64 = 4;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl MemberHandle {
    /// Returns the disk space that is left for puts, in bytes. It excludes the reserve for deletions and compactions.
    #[must_use]
    pub fn put_space_bytes(&self) -> u64 {
        self.shared.disk.put_bytes()
    }

    /// Records the [`Self::put_space_bytes`] that other members have reported.
    pub(super) fn set_peer_space(&self, put_bytes: BTreeMap<MemberId, u64>) {
        let peers = &self.shared.peer_disks;
        *peers.put_bytes.lock() = put_bytes;

        // This member's own disk has a gate of its own, and a missing report must not stop writes.
        let is_passing_on = self.shared.disk.is_full() && self.has_majority_with_space();
        let unreported_bytes = if is_passing_on { 0 } else { u64::MAX };
        let bytes = self
            .quorum_space_bytes(unreported_bytes)
            .unwrap_or(u64::MAX);

        peers.gate.set_full(bytes == 0);
        peers.gate.set_space(bytes, SPACE_DIVISOR);
    }

    /// Returns `true` if writes can commit without this member's disk.
    #[must_use]
    pub fn has_majority_with_space(&self) -> bool {
        self.quorum_space_bytes(0) >= Some(AMPLE_BYTES)
    }

    /// Returns the space that each voter of the best quorum has, or `None` if no quorum is online. This member, and
    /// peers without a report, count with `unreported_bytes`.
    fn quorum_space_bytes(&self, unreported_bytes: u64) -> Option<u64> {
        let mut voters = self.members();
        voters.retain(|member| !member.is_learner);

        let reported = self.shared.peer_disks.put_bytes.lock().clone();
        let mut spaces: Vec<u64> = voters
            .iter()
            .map(|voter| MemberId(voter.id))
            .filter(|id| self.cluster().offline(*id).is_none())
            .map(|id| reported.get(&id).copied().unwrap_or(unreported_bytes))
            .collect();

        spaces.sort_unstable_by(|a, b| b.cmp(a));
        spaces.get(voters.len() / 2).copied()
    }

    /// Admits a write of this size to the disks of a quorum, which need not include this member.
    pub(super) async fn admit_to_disk(&self, bytes: usize) -> Result<(), Error> {
        let limit = self.shared.options.request_timeout();
        match self.shared.disk.admit(bytes, limit).await {
            Err(Error::NoSpace) if self.has_majority_with_space() => {}
            admitted => admitted?,
        }

        self.shared.peer_disks.gate.admit(bytes, limit).await
    }

    /// Returns `true` while this member rejects applications, because its full disk keeps it behind and the other
    /// members can serve them.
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

    /// Returns `true` if this member applies what the cluster has committed within an election timeout.
    async fn keeps_up(&self) -> bool {
        let (_, limit) = self.election_timeouts();
        timeout(limit, self.read_barrier()).await == Ok(Ok(()))
    }
}

/// Leaves the applications to the other members while this member's full disk keeps it behind.
#[derive(Debug)]
pub struct FullDiskWithdrawal;

impl Duty for FullDiskWithdrawal {
    const NAME: &'static str = "withdraw while the disk is full";
    const INTERVAL: Duration = CHECK_INTERVAL;
    const NEEDS: Needs = Needs::Nothing;
    const PAUSES_FIRST: bool = true;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        let was_withdrawn = member.is_withdrawn();
        // Once it is behind, it could serve no read either, so it stays away for as long as another member leads.
        let is_follower = member.leader() != 0 && !member.is_leader();
        let has_substitute = member.has_majority_with_space() || was_withdrawn && is_follower;
        let should_withdraw = (was_withdrawn || member.shared.disk.is_full())
            && has_substitute
            && !member.keeps_up().await;
        if should_withdraw == was_withdrawn {
            return Ok(());
        }

        let peers = &member.shared.peer_disks;
        peers.is_withdrawn.store(should_withdraw, Ordering::SeqCst);
        peers.withdrawal_changed.notify_waiters();
        if should_withdraw {
            tracing::warn!(
                "the disk is too full to apply writes; leaving applications to the other members"
            );
        } else {
            tracing::info!("serving applications again");
        }
        Ok(())
    }
}
