//! Limits the keys and leases of each application to a share, so that one that leaks them does not stop the others.
//!
//! A write is first judged by an upper bound of its user's size, which costs a few additions. Only if that exceeds the share
//! does it wait for an exact [`measure`]ment.

mod measure;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use kvorum_core::auth::AuthInfo;
use kvorum_core::mvcc::Usage;
use kvorum_core::{Error, LeaseId};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;

use crate::handle::MemberHandle;
use crate::state::memory::capacity_check::ESSENTIAL_OWN_LEASES;
use crate::state::replica_channel::{ReplicaRequest, ReplicaResponse, mismatched_response};
use crate::state::shares::rule::{Share, added_max, for_each_put};
use crate::state::shares::{Estimate, PendingWrite};

/// Time for which a write waits for a measurement, before the upper bound decides.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);
/// A limit counts as reached once a write of the capacity divided by this would be rejected.
const LAST_WRITE_DIVISOR: u64 = 32;
/// Number of leases that a cleanup revokes concurrently.
const REVOCATIONS_IN_FLIGHT: usize = 64;

/// How much of its share of one resource a user has taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareUse {
    /// Part of the share, in percent; 0 for a user to whom no share applies.
    pub percent: u64,
    /// True if requests that add more are rejected, except perhaps for small ones.
    pub is_reached: bool,
}

/// What one user holds. Its keys are those that it may write, as of the last measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Logical size of the latest versions of its keys, in bytes; `None` if it may write none, or they were not measured yet.
    pub data_bytes: Option<u64>,
    /// Memory of its keys in the index, in bytes.
    pub index_bytes: u64,
    /// Number of leases that it was granted, as far as this member has seen that since its start.
    pub leases: u64,
    /// Use of its share of the quota.
    pub quota_share: ShareUse,
    /// Use of its share of the key index.
    pub index_share: ShareUse,
    /// Use of its share of the memory for leases.
    pub lease_share: ShareUse,
}

/// A write that fits into its caller's share. It counts against that share until this is dropped.
#[derive(Debug, Default)]
pub(super) struct WithinShare<'a> {
    /// Upper bound of the caller's keys; zero if no share applies.
    pub(super) held: Usage,
    _pending: Option<PendingWrite<'a>>,
}

/// The resources whose share a write would exceed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Exceeded {
    quota: bool,
    index: bool,
}

impl MemberHandle {
    fn has_share(&self, user: &str) -> bool {
        self.shared.options.has_shares && self.auth().store().has_share(user)
    }

    /// Returns the caller's name if a share applies to it.
    pub(super) fn shareholder<'a>(&self, caller: &'a AuthInfo) -> Option<&'a str> {
        let user = caller.user_name()?;
        (self.is_checked(caller) && self.has_share(user)).then_some(user)
    }

    /// Rejects a write that would make the caller's keys exceed its share.
    pub(super) async fn check_share<'a>(
        &'a self,
        caller: &'a AuthInfo,
        op: &Op,
    ) -> Result<WithinShare<'a>, Error> {
        let Some(user) = self.shareholder(caller) else {
            return Ok(WithinShare::default());
        };
        let size = added_max(op);
        if size == Usage::default() {
            return Ok(WithinShare::default());
        }

        let shares = &self.shared.shares;
        let mut estimate = shares.estimate(user);
        if self.exceeded(estimate, size) != Exceeded::default() {
            // Boxed to keep this rarely taken path out of every write's future.
            Box::pin(self.check_near_limit(caller, user, op, size)).await?;
            estimate = shares.estimate(user);
        }

        Ok(WithinShare {
            held: estimate.held,
            _pending: Some(shares.begin_write(user, size)),
        })
    }

    async fn check_near_limit(
        &self,
        caller: &AuthInfo,
        user: &str,
        op: &Op,
        size: Usage,
    ) -> Result<(), Error> {
        // The result would otherwise reveal the size of another user's value.
        self.authorize_early(caller, op).await?;

        let (mut adds_key, mut adds_data) = (false, false);
        for_each_put(op, &mut |put| {
            let store = self.shared.store.read();
            // A lease keeps a copy of each key, which takes memory from the index as a new key does.
            let gains_lease = |lease| lease == 0 && put.lease != 0;
            adds_key |= store
                .latest(&put.key)
                .is_none_or(|latest| gains_lease(latest.lease));
            adds_data |= store.would_grow(&put.key, &put.value);
        });
        if !adds_data && !adds_key {
            return Ok(());
        }

        // The upper bound ignores deletions, and takes every overwrite for a new key.
        self.measure_keys(MEASURE_TIMEOUT).await;
        let exceeded = self.exceeded(self.shared.shares.estimate(user), size);
        if exceeded.quota && adds_data || exceeded.index && adds_key {
            return Err(Error::StorageShareReached);
        }
        Ok(())
    }

    fn exceeded(&self, estimate: Estimate, size: Usage) -> Exceeded {
        let [quota, index] = self.key_shares(estimate.held);
        let added = estimate.pending + size;
        Exceeded {
            quota: quota.percent_after(added.data_bytes) >= 100,
            index: index.percent_after(added.index_bytes) >= 100,
        }
    }

    /// Returns a holder's share of the quota and of the index.
    fn key_shares(&self, held: Usage) -> [Share; 2] {
        let used = self.shared.irreclaimable_usage();
        [
            Share {
                capacity: self.shared.settings.quota_bytes().unsigned_abs(),
                used: used.data_bytes,
                held: held.data_bytes,
            },
            Share {
                capacity: self.shared.memory.shared_index_bytes() as u64,
                used: used.index_bytes,
                held: held.index_bytes,
            },
        ]
    }

    /// Returns `true` if the store is so full that the keys of a user may be near their share.
    #[must_use]
    pub fn needs_key_measurement(&self) -> bool {
        let has_share = |user: &str| self.has_share(user);
        self.is_half_full() && self.auth().store().restricted_users().any(has_share)
    }

    fn is_half_full(&self) -> bool {
        let mut shares = self.key_shares(Usage::default()).into_iter();
        shares.any(|share| share.used > share.capacity / 2)
    }

    /// Returns the users who may be near a share, without looking at the others while the store has room.
    #[must_use]
    pub fn large_holders(&self) -> BTreeSet<String> {
        let shares = &self.shared.shares;
        let mut names = shares.owners_of_leases(ESSENTIAL_OWN_LEASES);
        if let Some(measurement) = shares.measurement().filter(|_| self.is_half_full()) {
            let writers = measurement.writers.iter();
            names.extend(writers.map(|(writer, _)| writer.name.clone()));
        }

        let users = self.auth().store();
        names.retain(|name| users.user(name).is_some());
        names
    }

    /// Returns what a user holds. See [`Self::measure_keys`].
    #[must_use]
    pub fn holdings(&self, user: &str) -> Holdings {
        let measurement = self.shared.shares.measurement();
        let held = measurement.as_ref().and_then(|last| last.held_by(user));
        let total_leases = self.shared.lease_count();
        let leases = self.shared.shares.lease_count(user, total_leases);

        let holdings = Holdings {
            data_bytes: held.map(|held| held.data_bytes),
            index_bytes: held.unwrap_or_default().index_bytes,
            leases: leases as u64,
            ..Holdings::default()
        };
        if !self.has_share(user) {
            return holdings;
        }

        let request_bytes_max = self.request_bytes_max() as u64;
        let shares = self.key_shares(held.unwrap_or_default());
        let [quota_share, index_share] = shares.map(|share| {
            let last_write = (share.capacity / LAST_WRITE_DIVISOR).min(request_bytes_max);
            let percent = share.percent_after(0);
            ShareUse {
                percent,
                is_reached: percent > 0 && share.percent_after(last_write) >= 100,
            }
        });

        let stored = self.shared.irreclaimable_stored();
        let percent = self.shared.memory.lease_share_percent(stored, leases);
        Holdings {
            quota_share,
            index_share,
            lease_share: ShareUse {
                percent,
                is_reached: percent >= 100,
            },
            ..holdings
        }
    }

    /// Revokes the leases without keys that a user was granted, as far as this member knows them. After the removal of an
    /// application, those that it has leaked could otherwise hold memory for years.
    ///
    /// # Errors
    /// Returns an error if the cluster is unavailable. Some of the leases may have been revoked.
    pub async fn revoke_unused_leases(&self, user: &str) -> Result<(), Error> {
        for ids in self
            .shared
            .shares
            .lease_ids(user)
            .chunks(REVOCATIONS_IN_FLIGHT)
        {
            let unused = self.unused_leases(ids.to_vec()).await?;
            try_join_all(unused.into_iter().map(|id| self.revoke_if_present(id))).await?;
        }
        Ok(())
    }

    /// Returns those of these leases that have no keys. The others may have too many to list them.
    async fn unused_leases(&self, ids: Vec<LeaseId>) -> Result<Vec<LeaseId>, Error> {
        self.read_barrier().await?;
        let request = |id| ReplicaRequest::UnusedLeases(id, ids);
        match self.call_replica(request).await? {
            ReplicaResponse::Leases(unused) => Ok(unused),
            ReplicaResponse::Rejected(error) => Err(error),
            _ => mismatched_response(),
        }
    }

    async fn revoke_if_present(&self, LeaseId(id): LeaseId) -> Result<(), Error> {
        let request = pb::LeaseRevokeRequest { id };
        match self.lease_revoke(&AuthInfo::internal(), request).await {
            Ok(_) | Err(Error::LeaseNotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
