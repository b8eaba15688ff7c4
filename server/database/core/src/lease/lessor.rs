//! Lease table and, on the leader, lease expiry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_proto::leasepb;
use prost::Message;

use super::TTL_MAX_S;
use super::expiry::ExpiryQueue;
use super::key_memory::{KeyCount, LeaseKeyMemory};
use crate::backend::MetadataWrite;
use crate::error::Error;
use crate::types::LeaseId;

/// Keys attached to one lease, sorted.
pub type LeaseKeys = BTreeSet<Box<[u8]>>;

#[derive(Debug, Default)]
struct Lease {
    ttl_s: i64,
    /// Checkpointed remaining TTL, in seconds; 0 if there is none.
    remaining_s: i64,
    /// Deadline on the leader's clock; `None` on other members.
    expires_ms: Option<u64>,
    /// True once the revocation is proposed. The lease can no longer be renewed.
    is_expiring: bool,
    keys: LeaseKeys,
    /// Total length of the keys.
    key_bytes: usize,
    /// User who granted it under the cluster CA.
    owner: Option<Arc<str>>,
}

impl Lease {
    fn key_count(&self) -> KeyCount {
        KeyCount {
            keys: self.keys.len(),
            key_bytes: self.key_bytes,
        }
    }

    fn to_metadata_write(&self, id: LeaseId) -> MetadataWrite {
        let lease = leasepb::Lease {
            id: id.0,
            ttl: self.ttl_s,
            remaining_ttl: self.remaining_s,
            owner: self.owner.as_deref().unwrap_or_default().to_owned(),
        };
        MetadataWrite::LeasePut(id, lease.encode_to_vec().into())
    }

    /// Returns the lease with its remaining TTL, or `None` if this member does not track deadlines.
    fn active(&self, id: LeaseId, now_ms: u64) -> Option<ActiveLease<'_>> {
        // A new leader adds an election timeout, which is not part of the TTL.
        let granted_ms = ttl_to_ms(self.ttl_s);
        Some(ActiveLease {
            id,
            granted_s: self.ttl_s,
            remaining_ms: self.expires_ms?.saturating_sub(now_ms).min(granted_ms),
            keys: &self.keys,
        })
    }

    /// Returns the TTL that a new leader grants: the checkpointed remainder, if there is one.
    fn initial_ttl_ms(&self) -> u64 {
        let ttl_s = if self.remaining_s > 0 {
            self.remaining_s
        } else {
            self.ttl_s
        };
        ttl_to_ms(ttl_s)
    }
}

/// Converts a TTL to milliseconds. A grant never has a negative TTL, but a stored lease is not validated; such a TTL
/// counts as 0.
pub(super) fn ttl_to_ms(ttl_s: i64) -> u64 {
    u64::try_from(ttl_s).unwrap_or(0).saturating_mul(1000)
}

/// Lease whose deadline this member tracks.
#[derive(Clone, Copy, Debug)]
pub(super) struct ActiveLease<'a> {
    pub(super) id: LeaseId,
    /// Granted TTL, in seconds.
    pub(super) granted_s: i64,
    pub(super) remaining_ms: u64,
    pub(super) keys: &'a LeaseKeys,
}

/// Result of a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewResult {
    /// The lease was renewed for its full TTL.
    Renewed {
        /// TTL, in seconds.
        ttl_s: i64,
        /// True if a checkpointed remainder must be cleared through the log, as the next leader would shorten the
        /// lease otherwise.
        clear_checkpoint: bool,
    },
    /// The lease does not exist.
    Unknown,
    /// The lease has expired and its revocation is proposed. Respond once that is applied.
    Expiring,
    /// Not the primary lessor: only the leader renews leases.
    NotPrimary,
}

/// Remaining TTL, granted TTL and keys of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseTimeToLive {
    /// Remaining TTL, in seconds.
    pub remaining_s: i64,
    /// Granted TTL, in seconds.
    pub granted_s: i64,
    /// Attached keys, if requested.
    pub keys: Vec<Box<[u8]>>,
}

/// Table of all leases. On the leader it also tracks their deadlines.
#[derive(Debug, Default)]
pub struct Lessor {
    leases: BTreeMap<LeaseId, Lease>,
    expiry: ExpiryQueue,
    key_memory: LeaseKeyMemory,
    primary: bool,
    ttl_min_s: i64,
    /// True from feature level 4 on. Below it, a restored lease can name an owner, but all members must treat it as those
    /// do that know no owners.
    has_owners: bool,
    /// True from feature level 5 on: besides its owner, only users who share the owner's keys may use a lease.
    is_restricted_to_sharers: bool,
    /// One copy of each owner's name, which all of its leases share.
    owner_names: BTreeSet<Arc<str>>,
}

impl Lessor {
    /// Creates an empty table. Shorter TTLs are raised to `ttl_min_s`.
    #[must_use]
    pub fn new(ttl_min_s: i64) -> Self {
        Self {
            ttl_min_s,
            ..Self::default()
        }
    }

    /// Returns the number of leases.
    #[must_use]
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Returns `true` if there are no leases.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Returns `true` if the lease exists.
    #[must_use]
    pub fn contains(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// Returns the keys attached to a lease, or `None` if it does not exist.
    #[must_use]
    pub fn keys(&self, id: LeaseId) -> Option<&LeaseKeys> {
        self.leases.get(&id).map(|lease| &lease.keys)
    }

    /// Returns the keys of each lease.
    pub fn all_keys(&self) -> impl Iterator<Item = &LeaseKeys> {
        self.leases.values().map(|lease| &lease.keys)
    }

    /// Makes the owners of leases take effect.
    pub fn enable_owners(&mut self) {
        self.has_owners = true;
    }

    /// Makes the rule of [`is_restricted_to_sharers`](Self::is_restricted_to_sharers) take effect.
    pub fn restrict_to_sharers(&mut self) {
        self.is_restricted_to_sharers = true;
    }

    /// Returns `true` if, besides its owner, only users who share the owner's keys may use a lease.
    #[must_use]
    pub fn is_restricted_to_sharers(&self) -> bool {
        self.is_restricted_to_sharers
    }

    /// Returns the name of the user who granted a lease under the cluster CA.
    #[must_use]
    pub fn owner(&self, id: LeaseId) -> Option<&str> {
        let lease = self.leases.get(&id).filter(|_| self.has_owners)?;
        lease.owner.as_deref()
    }

    /// Returns the leases that have an owner, by ID.
    pub fn owners(&self) -> impl Iterator<Item = (LeaseId, Arc<str>)> {
        let leases = self.leases.iter().filter(|_| self.has_owners);
        leases.filter_map(|(id, lease)| Some((*id, lease.owner.clone()?)))
    }

    /// Leaves the leases of `user` without an owner, so that a new user of that name does not inherit them. Returns the
    /// metadata writes to persist.
    pub fn disown(&mut self, user: &str) -> Vec<MetadataWrite> {
        if !self.has_owners || !self.owner_names.remove(user) {
            return Vec::new();
        }

        self.disown_if(user, |_| true)
    }

    /// Returns at least the names of all owners.
    pub(crate) fn owner_names(&self) -> Vec<Arc<str>> {
        self.owner_names.iter().cloned().collect()
    }

    /// Like [`disown`](Self::disown), for the leases of `user` that have a matching key.
    pub(crate) fn disown_leases_with(
        &mut self,
        user: &str,
        matches: impl Fn(&[u8]) -> bool,
    ) -> Vec<MetadataWrite> {
        self.disown_if(user, |keys| keys.iter().any(|key| matches(key)))
    }

    fn disown_if(
        &mut self,
        user: &str,
        is_affected: impl Fn(&LeaseKeys) -> bool,
    ) -> Vec<MetadataWrite> {
        let mut writes = Vec::new();
        for (id, lease) in &mut self.leases {
            if lease.owner.as_deref() == Some(user) && is_affected(&lease.keys) {
                lease.owner = None;
                writes.push(lease.to_metadata_write(*id));
            }
        }
        writes
    }

    fn shared_name(&mut self, user: &str) -> Arc<str> {
        self.owner_names.get(user).cloned().unwrap_or_else(|| {
            let name = Arc::from(user);
            self.owner_names.insert(Arc::clone(&name));
            name
        })
    }

    /// Returns the memory for the keys of all leases.
    #[must_use]
    pub const fn key_memory(&self) -> &LeaseKeyMemory {
        &self.key_memory
    }

    /// Estimates the memory that the revocation of a lease takes, in bytes; 0 if the lease does not exist.
    #[must_use]
    pub fn revocation_bytes(&self, id: LeaseId) -> usize {
        let lease = self.leases.get(&id);
        lease.map_or(0, |lease| lease.key_count().revocation_bytes())
    }

    /// Adds a lease and returns its effective TTL in seconds, with the metadata write to persist.
    ///
    /// # Errors
    /// Returns an error if the ID is 0 or in use, or if the TTL is too large.
    pub fn grant(
        &mut self,
        id: LeaseId,
        ttl_s: i64,
        owner: Option<&str>,
        now_ms: u64,
    ) -> Result<(i64, MetadataWrite), Error> {
        if id.0 == 0 {
            return Err(Error::LeaseNotFound);
        }
        if ttl_s > TTL_MAX_S {
            return Err(Error::LeaseTtlTooLarge);
        }
        if self.contains(id) {
            return Err(Error::LeaseExists);
        }

        let owner = owner.filter(|_| self.has_owners);
        let lease = Lease {
            ttl_s: ttl_s.max(self.ttl_min_s),
            owner: owner.map(|owner| self.shared_name(owner)),
            ..Lease::default()
        };
        let ttl_s = lease.ttl_s;
        let write = lease.to_metadata_write(id);
        let ttl_ms = lease.initial_ttl_ms();
        self.leases.insert(id, lease);
        if self.primary {
            self.set_deadline(id, Some(now_ms.saturating_add(ttl_ms)));
        }

        Ok((ttl_s, write))
    }

    /// Removes a lease and returns its keys in ascending order, with the metadata write to persist.
    ///
    /// # Errors
    /// Returns `LeaseNotFound` if the lease does not exist.
    pub fn revoke(&mut self, id: LeaseId) -> Result<(LeaseKeys, MetadataWrite), Error> {
        self.set_deadline(id, None);
        let lease = self.leases.remove(&id).ok_or(Error::LeaseNotFound)?;
        self.key_memory
            .update(id, lease.key_count(), KeyCount::default());
        Ok((lease.keys, MetadataWrite::LeaseDelete(id)))
    }

    /// Attaches a key to a lease. Does nothing if the lease does not exist, as for ID 0.
    pub fn attach(&mut self, id: LeaseId, key: &[u8]) {
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };

        let before = lease.key_count();
        if lease.keys.insert(key.into()) {
            lease.key_bytes += key.len();
            self.key_memory.update(id, before, lease.key_count());
        }
    }

    /// Detaches a key from a lease.
    pub fn detach(&mut self, id: LeaseId, key: &[u8]) {
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };

        let before = lease.key_count();
        if lease.keys.remove(key) {
            lease.key_bytes -= key.len();
            self.key_memory.update(id, before, lease.key_count());
        }
    }

    /// Records the remaining TTL of a lease for the next leader. 0 clears it.
    pub fn checkpoint(&mut self, id: LeaseId, remaining_s: i64) -> Option<MetadataWrite> {
        let lease = self.leases.get_mut(&id)?;
        lease.remaining_s = remaining_s.clamp(0, lease.ttl_s);
        if !self.has_owners {
            lease.owner = None;
        }
        Some(lease.to_metadata_write(id))
    }

    /// Renews a lease. Only the leader can do this.
    pub fn renew(&mut self, id: LeaseId, now_ms: u64) -> RenewResult {
        if !self.primary {
            return RenewResult::NotPrimary;
        }
        let Some(lease) = self.leases.get(&id) else {
            return RenewResult::Unknown;
        };
        if lease.is_expiring || lease.expires_ms.is_some_and(|at| at <= now_ms) {
            // Once the revocation is proposed, it may commit at any time, so a renewal must not be acknowledged.
            return RenewResult::Expiring;
        }

        let ttl_s = lease.ttl_s;
        let clear_checkpoint = lease.remaining_s > 0;
        let ttl_ms = ttl_to_ms(ttl_s);
        self.set_deadline(id, Some(now_ms.saturating_add(ttl_ms)));

        RenewResult::Renewed {
            ttl_s,
            clear_checkpoint,
        }
    }

    /// Returns the remaining TTL, or `None` if the lease does not exist. It is 0 from the deadline to the revocation:
    /// until then, a new leader could still extend the lease.
    #[must_use]
    pub fn time_to_live(
        &self,
        id: LeaseId,
        with_keys: bool,
        now_ms: u64,
    ) -> Option<LeaseTimeToLive> {
        let lease = self.leases.get(&id)?;
        let remaining_ms = lease
            .expires_ms
            .map_or(u64::MAX, |at| at.saturating_sub(now_ms));
        let keys = if with_keys {
            lease.keys.iter().cloned().collect()
        } else {
            Vec::new()
        };

        // Truncated to whole seconds, as in etcd.
        let remaining_s = i64::try_from(remaining_ms / 1000)
            .unwrap_or(i64::MAX)
            .min(lease.ttl_s);
        Some(LeaseTimeToLive {
            remaining_s,
            granted_s: lease.ttl_s,
            keys,
        })
    }

    /// Returns all leases: on the leader sorted by deadline, on other members by ID.
    #[must_use]
    pub fn ids(&self) -> Vec<LeaseId> {
        if self.primary {
            self.expiry.ordered().collect()
        } else {
            self.leases.keys().copied().collect()
        }
    }

    /// Returns all leases by ID, if this member is the primary lessor.
    pub(super) fn active(&self, now_ms: u64) -> impl Iterator<Item = ActiveLease<'_>> {
        let leases = self.leases.iter();
        leases.filter_map(move |(id, lease)| lease.active(*id, now_ms))
    }

    /// Returns one lease, if this member is the primary lessor.
    pub(super) fn active_lease(&self, id: LeaseId, now_ms: u64) -> Option<ActiveLease<'_>> {
        self.leases.get(&id)?.active(id, now_ms)
    }

    /// Returns all leases by deadline, if this member is the primary lessor.
    pub(super) fn active_by_deadline(&self, now_ms: u64) -> impl Iterator<Item = ActiveLease<'_>> {
        let ids = self.expiry.ordered();
        ids.filter_map(move |id| self.active_lease(id, now_ms))
    }

    /// Starts lease expiry when this member becomes leader. Each lease gets its remaining TTL plus `extend_ms`, because
    /// clients could not renew during the election and a lease must not expire early. (etcd: Promote)
    pub fn promote(&mut self, now_ms: u64, extend_ms: u64) {
        self.primary = true;
        for id in self.leases.keys().copied().collect::<Vec<_>>() {
            let ttl_ms = self.leases.get(&id).map_or(0, Lease::initial_ttl_ms);
            self.set_deadline(
                id,
                Some(now_ms.saturating_add(ttl_ms).saturating_add(extend_ms)),
            );
        }
    }

    /// Stops lease expiry when this member is no longer leader.
    pub fn demote(&mut self) {
        self.primary = false;
        for id in self.leases.keys().copied().collect::<Vec<_>>() {
            self.set_deadline(id, None);
            if let Some(lease) = self.leases.get_mut(&id) {
                lease.is_expiring = false;
            }
        }
    }

    /// Returns up to `limit` expired leases whose revocation is not proposed yet, and marks them as proposed.
    pub fn take_expired(&mut self, now_ms: u64, limit: usize) -> Vec<LeaseId> {
        let mut taken = Vec::new();
        for id in self.expiry.due(now_ms) {
            if taken.len() == limit {
                break;
            }
            if let Some(lease) = self.leases.get_mut(&id).filter(|lease| !lease.is_expiring) {
                lease.is_expiring = true;
                taken.push(id);
            }
        }

        taken
    }

    /// Marks leases as not proposed after the proposal to revoke them has failed, so that `take_expired` returns them
    /// again.
    pub fn retry_expiry(&mut self, ids: &[LeaseId]) {
        for id in ids {
            if let Some(lease) = self.leases.get_mut(id) {
                lease.is_expiring = false;
            }
        }
    }

    /// Returns the remaining TTLs to checkpoint, in seconds. A lease is due once `step_s`, or two fifths of its
    /// remaining TTL if that is less, has elapsed since the last checkpoint. Clients renew after a third of the TTL, so
    /// a short lease is only checkpointed if it is abandoned.
    #[must_use]
    pub fn due_checkpoints(&self, now_ms: u64, step_s: u64, limit: usize) -> Vec<(LeaseId, i64)> {
        let active = self.leases.iter().filter(|(_, lease)| !lease.is_expiring);
        active
            .filter_map(|(id, lease)| {
                let remaining_ms = lease.expires_ms?.saturating_sub(now_ms);
                // Rounded up, so that the next leader does not expire the lease early.
                let remaining_s = i64::try_from(remaining_ms.div_ceil(1000)).ok()?;
                let checkpointed_ms = lease.initial_ttl_ms();
                let is_due = checkpointed_ms.saturating_sub(remaining_ms)
                    >= (checkpointed_ms / 5 * 2).min(step_s * 1000);
                (remaining_s > 0 && is_due).then_some((*id, remaining_s))
            })
            .take(limit)
            .collect()
    }

    fn set_deadline(&mut self, id: LeaseId, at_ms: Option<u64>) {
        debug_assert!(
            self.primary || at_ms.is_none(),
            "only the leader expires leases"
        );

        if let Some(lease) = self.leases.get_mut(&id) {
            self.expiry.set(id, lease.expires_ms, at_ms);
            lease.expires_ms = at_ms;
        }
    }

    /// Loads one lease from the state store.
    pub fn restore(&mut self, id: LeaseId, encoded: &[u8]) {
        if let Ok(stored) = leasepb::Lease::decode(encoded) {
            let lease = Lease {
                ttl_s: stored.ttl,
                remaining_s: stored.remaining_ttl,
                owner: (!stored.owner.is_empty()).then(|| self.shared_name(&stored.owner)),
                ..Lease::default()
            };
            self.leases.insert(id, lease);
        }
    }
}
