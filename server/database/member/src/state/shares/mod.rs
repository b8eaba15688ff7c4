//! What each user holds of the resources that all share: the quota, the key index and the leases.
//!
//! None of this is replicated. Each member derives it from the entries that it applies, and uses it only to decide what it
//! proposes. [`rule`] has the limit, and `server/decisions/shares.md` the design.

pub(crate) mod rule;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use kvorum_core::auth::Writer;
use kvorum_core::command_result::CommandResult;
use kvorum_core::mvcc::Usage;
use kvorum_core::{ApplyResult, LeaseId};
use kvorum_proto::kvorumpb::Command;
use kvorum_proto::kvorumpb::command::Op;
use parking_lot::Mutex;

/// Size of the live keys of each user who may write some.
#[derive(Clone, Debug, Default)]
pub(crate) struct Measurement {
    /// Revision at which it began. It may include later changes.
    pub(crate) revision: i64,
    /// Sorted by name.
    pub(crate) writers: Vec<(Writer, Usage)>,
}

impl Measurement {
    pub(crate) fn held_by(&self, user: &str) -> Option<Usage> {
        let by_name = |(writer, _): &(Writer, Usage)| writer.name.as_str().cmp(user);
        let position = self.writers.binary_search_by(by_name).ok()?;
        Some(self.writers[position].1)
    }
}

/// Upper bound of what each user has written since a measurement began.
pub(crate) type Unmeasured = BTreeMap<String, Usage>;

/// Upper bounds of a user's live keys now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimate {
    /// Its keys. Before the first measurement, only those that it has written since this member started.
    pub(crate) held: Usage,
    /// Its writes that this member has admitted, and that have not ended.
    pub(crate) pending: Usage,
}

#[derive(Debug, Default)]
struct KeyAccounts {
    measurement: Option<Arc<Measurement>>,
    unmeasured: Unmeasured,
    pending: BTreeMap<String, Usage>,
}

/// Who was granted each lease. After a restart, only the leases that have an owner are known.
#[derive(Debug, Default)]
struct LeaseOwners {
    by_id: HashMap<i64, Arc<str>>,
    counts: BTreeMap<Arc<str>, usize>,
}

/// The accounts of all users.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    keys: Mutex<KeyAccounts>,
    leases: Mutex<LeaseOwners>,
    /// Held during a measurement. Contains the time before which the next one must not start.
    pub(crate) measuring: tokio::sync::Mutex<Option<Instant>>,
}

impl Shares {
    /// Counts an applied command. The caller holds the store's write lock.
    pub(crate) fn record(&self, command: &Command, op: &Op, applied: &ApplyResult) {
        let user = command.caller.as_ref().map_or("", |caller| &caller.user);
        match (op, &applied.result) {
            (Op::Put(_) | Op::Txn(_), _) if !applied.events.is_empty() => {
                add_to(&mut self.keys.lock().unmeasured, user, rule::added_max(op));
            }
            (Op::LeaseGrant(lease), Ok(_)) if !user.is_empty() => {
                self.leases.lock().add(lease.id, user);
            }
            (Op::LeaseRevoke(lease), Ok(_)) => self.leases.lock().remove(lease.id),
            (Op::LeaseExpire(lease), Ok(CommandResult::LeaseRevoke(_))) => {
                self.leases.lock().remove(lease.id);
            }
            _ => {}
        }
    }

    /// Starts over from a stored state, whose leases have these owners.
    pub(crate) fn reset(&self, owners: impl IntoIterator<Item = (LeaseId, Arc<str>)>) {
        self.keys.lock().measurement = None;

        let mut leases = LeaseOwners::default();
        for (LeaseId(id), owner) in owners {
            leases.add(id, &owner);
        }
        *self.leases.lock() = leases;
    }

    pub(crate) fn measurement(&self) -> Option<Arc<Measurement>> {
        self.keys.lock().measurement.clone()
    }

    /// Returns what a measurement of the current revision will include. The caller holds the store's read lock.
    pub(crate) fn unmeasured(&self) -> Unmeasured {
        self.keys.lock().unmeasured.clone()
    }

    /// Replaces the measurement by one that includes the writes in `included`.
    pub(crate) fn publish(&self, measurement: Measurement, included: &Unmeasured) {
        let mut keys = self.keys.lock();
        keys.measurement = Some(Arc::new(measurement));

        keys.unmeasured.retain(|user, written| {
            *written = *written - get(included, user);
            *written != Usage::default()
        });
    }

    pub(crate) fn estimate(&self, user: &str) -> Estimate {
        let keys = self.keys.lock();
        let measurement = keys.measurement.as_deref();
        let measured = measurement.and_then(|measurement| measurement.held_by(user));

        Estimate {
            held: measured.unwrap_or_default() + get(&keys.unmeasured, user),
            pending: get(&keys.pending, user),
        }
    }

    /// Counts a write as pending until the guard is dropped.
    pub(crate) fn begin_write<'a>(&'a self, user: &'a str, size: Usage) -> PendingWrite<'a> {
        add_to(&mut self.keys.lock().pending, user, size);
        PendingWrite {
            shares: self,
            user,
            size,
        }
    }

    /// Returns the number of a user's leases, if there are `total`. Those without a known owner belong to the empty name.
    pub(crate) fn lease_count(&self, user: &str, total: usize) -> usize {
        let leases = self.leases.lock();
        if user.is_empty() {
            total.saturating_sub(leases.by_id.len())
        } else {
            leases.counts.get(user).copied().unwrap_or_default()
        }
    }

    /// Returns the users who have at least this many leases.
    pub(crate) fn owners_of_leases(&self, count_min: usize) -> BTreeSet<String> {
        let leases = self.leases.lock();
        let counts = leases.counts.iter();
        let large = counts.filter(|(_, count)| **count >= count_min);
        large.map(|(name, _)| name.to_string()).collect()
    }

    pub(crate) fn lease_ids(&self, user: &str) -> Vec<LeaseId> {
        let leases = self.leases.lock();
        let own = leases.by_id.iter().filter(|(_, owner)| ***owner == *user);
        own.map(|(id, _)| LeaseId(*id)).collect()
    }
}

/// Write that has been admitted, but may not have been applied yet.
#[derive(Debug)]
pub(crate) struct PendingWrite<'a> {
    shares: &'a Shares,
    user: &'a str,
    size: Usage,
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        if let Some(pending) = self.shares.keys.lock().pending.get_mut(self.user) {
            *pending = *pending - self.size;
        }
    }
}

impl LeaseOwners {
    fn add(&mut self, id: i64, user: &str) {
        let known = self.counts.get_key_value(user);
        let owner = known.map_or_else(|| Arc::from(user), |(owner, _)| Arc::clone(owner));
        *self.counts.entry(Arc::clone(&owner)).or_default() += 1;
        self.by_id.insert(id, owner);
    }

    fn remove(&mut self, id: i64) {
        let owner = self.by_id.remove(&id);
        if let Some(count) = owner.and_then(|owner| self.counts.get_mut(&owner)) {
            *count -= 1;
        }
    }
}

fn get(sizes: &BTreeMap<String, Usage>, user: &str) -> Usage {
    sizes.get(user).copied().unwrap_or_default()
}

/// Allocates only for a user's first write.
fn add_to(sizes: &mut BTreeMap<String, Usage>, user: &str, size: Usage) {
    match sizes.get_mut(user) {
        Some(sum) => *sum = *sum + size,
        None => drop(sizes.insert(user.to_owned(), size)),
    }
}
