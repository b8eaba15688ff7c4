//! Limits the keys and leases of each application to a share, so that one that leaks them does not stop the others.
//!
//! A write is first judged by an upper bound of its user's size, which costs a few additions. Only if that exceeds the share
//! does it wait for an exact [`measure`]ment.

mod measure;

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kvorum_core::Error;
use kvorum_core::auth::AuthInfo;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::command::Op;

use crate::handle::MemberHandle;
use crate::state::memory::capacity_check::LeaseHolder;
use crate::state::shares::rule::{Footprint, Share, for_each_put};
use crate::state::shares::{Estimate, PendingWrite};
use crate::state::turns::FULL_TURN;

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
    fn shareholder<'a>(&self, caller: &'a AuthInfo) -> Option<&'a str> {
        let user = caller.user_name()?;
        (self.is_checked(caller) && self.has_share(user)).then_some(user)
    }

    /// Rejects a write that would make the caller's keys exceed its share. Keep the result until the write has ended.
    pub(super) async fn admit_to_share<'a>(
        &'a self,
        caller: &'a AuthInfo,
        op: &Op,
    ) -> Result<Option<PendingWrite<'a>>, Error> {
        let Some(user) = self.shareholder(caller) else {
            return Ok(None);
        };
        let size = Footprint::of(op);
        if size == Footprint::default() {
            return Ok(None);
        }

        if self.exceeded(user, size) != Exceeded::default() {
            // Boxed to keep this rarely taken path out of every write's future.
            Box::pin(self.check_near_limit(caller, user, op, size)).await?;
        }
        Ok(Some(self.shared.shares.begin_write(user, size)))
    }

    async fn check_near_limit(
        &self,
        caller: &AuthInfo,
        user: &str,
        op: &Op,
        size: Footprint,
    ) -> Result<(), Error> {
        // The result would otherwise reveal the size of another user's value.
        self.authorize_early(caller, op).await?;

        let mut puts = Vec::new();
        for_each_put(op, &mut |put| puts.push(put));
        let is_new = |put: &&pb::PutRequest| self.shared.store.read().latest(&put.key).is_none();
        let adds_key = puts.iter().any(is_new);
        if !adds_key && !self.enlarges_values(caller, &puts).await? {
            return Ok(());
        }

        // The upper bound ignores deletions, and takes every overwrite for a new key.
        self.measure_keys(MEASURE_TIMEOUT).await;
        let exceeded = self.exceeded(user, size);
        if exceeded.quota || exceeded.index && adds_key {
            return Err(Error::StorageShareReached);
        }
        Ok(())
    }

    /// Returns `true` if one of the puts has a longer value than its key has now.
    async fn enlarges_values(
        &self,
        caller: &AuthInfo,
        puts: &[&pb::PutRequest],
    ) -> Result<bool, Error> {
        let account = self.shared.memory.own.reserve().account();
        let _turn = self.shared.turns.take(caller, account, FULL_TURN).await;

        for put in puts {
            let current = self.current_value(&put.key)?;
            if current.is_none_or(|current| put.value.len() > current.len()) {
                return Ok(true);
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(false)
    }

    fn current_value(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let loaded = {
            let store = self.shared.store.read();
            let latest = store.latest(key);
            latest.map(|latest| store.load_latest(latest.revision))
        };

        let loaded = loaded.transpose();
        let pair = loaded.map_err(|error| self.storage_failed(error))?;
        pair.map(|pair| Ok(self.store().decode_pair(pair)?.value))
            .transpose()
    }

    fn exceeded(&self, user: &str, size: Footprint) -> Exceeded {
        let Estimate {
            live,
            held,
            pending,
        } = self.shared.shares.estimate(user);
        let [quota, index] = self.key_shares(live, held);

        let added = pending + size;
        Exceeded {
            quota: quota.percent_after(added.data_bytes) >= 100,
            index: index.percent_after(added.index_bytes) >= 100,
        }
    }

    /// Returns a holder's share of the quota and of the index. Without `live`, none of the store is taken for history.
    fn key_shares(&self, live: Option<Footprint>, held: Footprint) -> [Share; 2] {
        let total = {
            let store = self.shared.store.read();
            Footprint {
                data_bytes: store.size().total().unsigned_abs(),
                index_bytes: store.index_bytes() as u64,
            }
        };
        let live = live.unwrap_or(total);

        [
            Share {
                capacity: self.shared.settings.quota_bytes().unsigned_abs(),
                total: total.data_bytes,
                live: live.data_bytes,
                held: held.data_bytes,
            },
            Share {
                capacity: self.shared.memory.shared_index_bytes() as u64,
                total: total.index_bytes,
                live: live.index_bytes,
                held: held.index_bytes,
            },
        ]
    }

    /// Rejects a lease with this TTL in seconds if it does not fit into the memory of all members.
    pub(super) fn admit_lease(&self, caller: &AuthInfo, ttl_s: i64) -> Result<(), Error> {
        let total = self.shared.lease_count();
        let user = caller.to_wire().unwrap_or_default().user;
        let holder = LeaseHolder {
            user: &user,
            leases: if self.shared.options.has_shares {
                self.shared.shares.lease_count(&user, total)
            } else {
                total
            },
            has_share: self.shareholder(caller).is_some(),
        };

        let stored = (self.shared.store.read().index_bytes(), total);
        let memory = &self.shared.memory;
        memory.admit_lease(self.local_checks(), stored, ttl_s, holder)
    }

    /// Returns `true` if the store is so full that the keys of a user may be near their share, or were when last measured.
    #[must_use]
    pub fn needs_key_measurement(&self) -> bool {
        let is_half_full = |share: &Share| share.total.max(share.live) > share.capacity / 2;
        let live = self.shared.shares.measurement().map(|last| last.live);
        let shares = self.key_shares(live, Footprint::default());

        let has_share = |user: &str| self.has_share(user);
        shares.iter().any(is_half_full) && self.auth().store().restricted_users().any(has_share)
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

        let live = measurement.map(|last| last.live);
        let request_bytes_max = self.request_bytes_max() as u64;
        let shares = self.key_shares(live, held.unwrap_or_default());
        let [quota_share, index_share] = shares.map(|share| {
            let last_write = (share.capacity / LAST_WRITE_DIVISOR).min(request_bytes_max);
            let percent = share.percent_after(0);
            ShareUse {
                percent,
                is_reached: percent > 0 && share.percent_after(last_write) >= 100,
            }
        });

        let stored = (self.shared.store.read().index_bytes(), total_leases);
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
        let ids = stream::iter(self.shared.shares.lease_ids(user));
        let revocations = ids.map(|id| self.revoke_if_unused(id));
        revocations
            .buffer_unordered(REVOCATIONS_IN_FLIGHT)
            .try_collect()
            .await
    }

    async fn revoke_if_unused(&self, id: i64) -> Result<(), Error> {
        let caller = AuthInfo::internal();
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let lease = self.lease_time_to_live(&caller, request).await?;
        if !lease.keys.is_empty() {
            return Ok(());
        }

        match self
            .lease_revoke(&caller, pb::LeaseRevokeRequest { id })
            .await
        {
            Ok(_) | Err(Error::LeaseNotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
