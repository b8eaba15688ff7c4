//! Admission of long-lived memory, and the health checks that report its rejection.
//!
//! Keys and leases cannot be rejected once they are committed, so the proposing member checks them against the pools of all
//! members, as those last reported them. The state machine checks nothing, so members with different limits cannot diverge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_admin_api::format;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::{Error, MemberId};
use kvorum_proto::etcdserverpb as pb;
use kvorum_telemetry::Telemetry;
use kvorum_telemetry::{ClientOrigin, Condition, LocalChecks};
use parking_lot::Mutex;

use super::index_limits::{IndexLimits, IndexReport};
use super::lease_keys::LeaseKeys;
use super::pool::{MemoryClient, MemoryPool, StandingMemory};
use super::usage::{MemoryUsage, Priority};
use crate::options::MemberOptions;
use crate::state::store::SharedStore;

/// How long a request waits for memory in a line that does not advance.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Memory of a lease without keys on a leader that is saving all leases to the backups, in bytes.
const LEASE_BYTES: usize = 640;
/// Number of leases up to which short ones are granted even if a pool is full, so that locks keep working.
const ESSENTIAL_LEASES: usize = 2048;
/// Number of leases that each user gets even if others have filled a pool.
pub(crate) const ESSENTIAL_OWN_LEASES: usize = 256;
/// Longest TTL of an ordinary lease, in seconds. Such leases do not pile up.
const SHORT_TTL_MAX_S: i64 = 600;
/// Number of watchers up to which a stream is ordinary.
const FEW_WATCHERS_MAX: usize = 16;
/// Memory that must be available again before a warning ends, in bytes.
const RECOVERED_BYTES: usize = 1 << 20;

/// Share of a limit at which the warning begins, and below which it ends, in percent.
const WARNING_PERCENT: usize = 80;
const WARNING_RESET_PERCENT: usize = 75;

const NEAR_LIMIT: Condition = Condition::new(
    CheckName::MemoryLimit,
    CheckSeverity::Warning,
    "Memory limit",
)
.with_link("View storage", "/storage");
const TOO_MANY_WATCHERS: Condition = Condition::new(
    CheckName::MemoryLimit,
    CheckSeverity::Warning,
    "Too many watchers or connections",
)
.with_link("View watches", "/watches");
const TOO_MANY_LEASES: Condition = Condition::new(
    CheckName::MemoryLimit,
    CheckSeverity::Warning,
    "Too many leases",
)
.with_link("View leases", "/leases");

const INDEX_FULL: Condition = Condition::new(
    CheckName::MemoryLimit,
    CheckSeverity::Critical,
    "Key index full",
)
.with_link("View storage", "/storage");

const TOO_SMALL: Condition = Condition::new(
    CheckName::MemoryLimit,
    CheckSeverity::Critical,
    "Too little memory for the keys",
)
.with_link("View storage", "/storage");

/// Client that requests a lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseHolder<'a> {
    /// Empty for a client without a user.
    pub(crate) user: &'a str,
    /// Number of leases that count as its own.
    pub(crate) leases: usize,
    /// True if it shares the store with other users.
    pub(crate) has_share: bool,
}

/// The pool of a member, with what the member knows about the pools of the others.
#[derive(Debug)]
pub(crate) struct MemberMemory {
    pub(crate) pool: Arc<MemoryPool>,
    /// Account for what the member does on its own behalf.
    pub(crate) own: Arc<MemoryClient>,
    pub(crate) lease_keys: LeaseKeys,
    peers: Mutex<BTreeMap<u64, MemoryUsage>>,
    /// IDs of the peers that have not reported in the last round.
    silent: Mutex<Vec<u64>>,
    own_id: u64,
    /// Largest key index that this member can hold, in bytes.
    own_index_bytes_max: usize,
    index_limits: Mutex<IndexLimits>,
    index_bytes_max: AtomicUsize,
}

impl MemberMemory {
    pub(crate) fn new(own_id: MemberId, options: &MemberOptions, store: &SharedStore) -> Self {
        // Any value that could be written can also be read, with the copies that a response in JSON needs.
        let request_bytes_min = options.max_request_bytes.saturating_mul(5).max(8 << 20);
        let resize = store.cache_resizer();
        let pool = MemoryPool::new(options.pool_bytes, request_bytes_min, TIMEOUT, resize);
        pool.set_buffer_reserve(options.buffer_bytes);

        Self {
            own: pool.client(),
            pool,
            lease_keys: LeaseKeys::default(),
            peers: Mutex::default(),
            silent: Mutex::default(),
            own_id: own_id.0,
            own_index_bytes_max: options.index_bytes_max,
            index_limits: Mutex::default(),
            index_bytes_max: AtomicUsize::new(options.index_bytes_max),
        }
    }

    /// Returns the size of the key index at which puts are rejected, in bytes.
    pub(crate) fn index_bytes_max(&self) -> usize {
        self.index_bytes_max.load(Ordering::Relaxed)
    }

    /// Returns the voter whose memory limits the key index, and that limit in bytes, whatever leases and clients hold.
    pub(crate) fn limiting_voter(&self) -> (u64, usize) {
        let limiting = self.index_limits.lock().limiting_voter();
        limiting.unwrap_or((self.own_id, self.own_index_bytes_max))
    }

    /// Records the limits of all members, and the size of the key index that no compaction can free.
    pub(crate) fn set_index_reports(
        &self,
        reports: &[IndexReport],
        index_bytes: usize,
        is_current: bool,
    ) {
        self.index_limits
            .lock()
            .update(reports, index_bytes, is_current);
    }

    /// Returns the IDs of the members that cannot hold the keys. They limit neither keys nor leases.
    pub(crate) fn too_small(&self) -> BTreeSet<u64> {
        self.index_limits.lock().too_small()
    }

    /// Returns the members that have the memory for a promotion, or `None` if any member has.
    pub(crate) fn promotable(&self) -> Option<BTreeSet<MemberId>> {
        let large_enough = self.index_limits.lock().large_enough()?;
        Some(large_enough.into_iter().map(MemberId).collect())
    }

    /// Records the reports of all other members, by ID. One that has not reported has lost its clients, but will still
    /// have to store everything.
    pub(crate) fn set_peers(&self, reports: &[(u64, Option<MemoryUsage>)]) {
        let silent = reports.iter().filter(|(_, report)| report.is_none());
        *self.silent.lock() = silent.map(|(id, _)| *id).collect();

        let mut peers = self.peers.lock();
        let without_clients = |usage: &MemoryUsage| MemoryUsage {
            standing_bytes: 0,
            ..*usage
        };
        let known = reports.iter().filter_map(|(id, report)| {
            Some((*id, report.or_else(|| peers.get(id).map(without_clients))?))
        });
        *peers = known.collect();
    }

    /// Returns the memory of this many leases and of their keys, with the reserve for a revocation, in bytes.
    pub(crate) fn lease_bytes(&self, leases: usize) -> usize {
        // When leases expire, the pool is credited with their copies of the keys, but the allocator keeps most of those pages.
        // Counting the copies twice leaves that much for the deletions.
        let key_bytes = 2 * self.lease_keys.attached_bytes();
        leases * LEASE_BYTES + key_bytes + self.lease_keys.reserved_bytes()
    }

    /// Returns `true` if all members can keep `bytes` more free for a revocation, given the size of the key index in bytes
    /// and the number of leases.
    pub(crate) fn admits_revocation(
        &self,
        (index_bytes, leases): (usize, usize),
        bytes: usize,
    ) -> bool {
        let reserved_bytes = self.lease_keys.reserved_bytes();
        let fits = |member: &MemoryUsage| member.admits(reserved_bytes, bytes, Priority::Bulk);
        let members = self.members(index_bytes + self.lease_bytes(leases));
        members.values().all(fits)
    }

    /// Returns the usage of every member that is not too small, by ID, if it stores `stored_bytes`.
    fn members(&self, stored_bytes: usize) -> BTreeMap<u64, MemoryUsage> {
        let mut members = self.peers.lock().clone();
        members.insert(self.own_id, self.pool.usage());
        for id in self.too_small() {
            members.remove(&id);
        }

        for member in members.values_mut() {
            member.stored_bytes = stored_bytes;
        }
        members
    }

    /// Waits until the requests in progress leave `bytes` for standing memory. They end soon, so they are no reason to
    /// reject it.
    pub(crate) async fn wait_for_room(&self, bytes: usize) -> Result<(), Error> {
        if !self.pool.has_room_for(bytes) {
            // In its own account, it does not wait behind the client's large requests.
            Box::pin(self.pool.client().reserve_exact(bytes)).await?;
        }
        Ok(())
    }

    /// Admits a lease with a TTL in seconds, given the size of the key index in bytes and the number of leases.
    pub(crate) fn admit_lease(
        &self,
        checks: &LocalChecks,
        (index_bytes, leases): (usize, usize),
        ttl_s: i64,
        holder: LeaseHolder<'_>,
    ) -> Result<(), Error> {
        let priority = if ttl_s <= SHORT_TTL_MAX_S {
            Priority::Ordinary
        } else {
            Priority::Bulk
        };
        let lease_bytes = self.lease_bytes(leases);
        let members = self.members(index_bytes + lease_bytes);
        let held_bytes = holder.leases * LEASE_BYTES;
        let fits = |member: &MemoryUsage| member.admits(held_bytes, LEASE_BYTES, priority);
        let is_essential = priority == Priority::Ordinary && leases < ESSENTIAL_LEASES
            || holder.leases < ESSENTIAL_OWN_LEASES;
        if is_essential || members.values().all(fits) {
            return Ok(());
        }
        if holder.has_share {
            return Err(Error::LeaseShareReached);
        }

        // Otherwise this client is not the cause, which the general warning names.
        let is_largest_use = members
            .values()
            .all(|member| lease_bytes >= index_bytes.max(member.standing_bytes));
        if is_largest_use && !checks.is_set(TOO_MANY_LEASES) {
            let client = ClientOrigin {
                user: holder.user.to_owned(),
                ..ClientOrigin::default()
            };
            let detail = format!(
                "With {} leases, a member has reached its memory-limit, and new leases are rejected. The first \
                 rejected request was from {}. Check that client for a leak and revoke its leases, or raise \
                 memory-limit on all members.",
                format::count(leases as u64),
                describe(&client),
            );
            checks.set(TOO_MANY_LEASES, Some(detail));
        }
        Err(Error::TooManyLeases)
    }

    /// Returns how close a user with `own_leases` is to its limit, in percent.
    pub(crate) fn lease_share_percent(
        &self,
        (index_bytes, leases): (usize, usize),
        own_leases: usize,
    ) -> u64 {
        if own_leases < ESSENTIAL_OWN_LEASES {
            return 0;
        }

        // With one more, a user whose next lease is rejected is at 100.
        let members = self.members(index_bytes + self.lease_bytes(leases + 1));
        let percent = |member: &MemoryUsage| member.share_percent((own_leases + 1) * LEASE_BYTES);
        members.values().map(percent).max().unwrap_or_default()
    }

    /// Returns the size of the key index that users with a share divide among them, in bytes. In a small pool, a full index
    /// would leave nothing for the leases and watchers of the others.
    pub(crate) fn shared_index_bytes(&self) -> usize {
        if self.index_bytes_max() > self.own_index_bytes_max {
            // This member is too small, and the limit is another's.
            return self.index_bytes_max();
        }

        let pool = MemoryUsage {
            capacity_bytes: self.pool.capacity_bytes(),
            ..MemoryUsage::default()
        };
        self.index_bytes_max()
            .min(pool.capacity_bytes - pool.headroom_bytes())
    }

    /// Reports a key index that rejects all puts, or that this member cannot hold, given the size that no compaction can free.
    pub(crate) fn report_full_index(
        &self,
        checks: &LocalChecks,
        index_bytes: usize,
        members: &[pb::Member],
    ) {
        let is_full = index_bytes >= self.index_bytes_max();
        let detail = is_full.then(|| {
            let host = self.other_limiting_voter(members).map(|name| format!(" on {name}"));
            format!(
                "The key index has reached its limit of {}, so all puts are rejected. Delete keys with `kvorum keys \
                 delete-prefix PREFIX` and compact, or raise memory-limit{}.",
                format::bytes(self.index_bytes_max() as u64),
                host.unwrap_or_default()
            )
        });
        checks.set(INDEX_FULL, detail);

        let detail = self.too_small().contains(&self.own_id).then(|| {
            let is_learner = members.iter().any(|member| member.id == self.own_id && member.is_learner);
            format!(
                "The key index takes {}, but this member has memory for only {}, so it may run out of memory{}. Writes \
                 continue. Give it more memory and raise its memory-limit, or delete keys and compact.",
                format::bytes(index_bytes as u64),
                format::bytes(self.own_index_bytes_max as u64),
                if is_learner { ", and is not promoted" } else { "" }
            )
        });
        checks.set(TOO_SMALL, detail);
    }

    /// Returns the name of the voter that limits the key index, if its limit differs from this member's.
    fn other_limiting_voter<'a>(&self, members: &'a [pb::Member]) -> Option<&'a str> {
        let (id, bytes) = self.limiting_voter();
        let voter = members.iter().find(|member| member.id == id)?;
        (bytes != self.own_index_bytes_max).then_some(&voter.name)
    }

    /// Sets the metrics, and warns before anything is rejected. A member that is down still limits the others, and cannot
    /// warn of that, so they do. Of the key index, only `lasting_bytes` count toward the warning.
    pub(crate) fn report(
        &self,
        telemetry: &Telemetry,
        (index_bytes, leases): (usize, usize),
        lasting_bytes: usize,
        own_name: &str,
        members: &[pb::Member],
    ) {
        let lease_bytes = self.lease_bytes(leases);
        let own = MemoryUsage {
            stored_bytes: lasting_bytes + lease_bytes,
            ..self.pool.usage()
        };
        let metrics = &telemetry.metrics().free_space;
        metrics
            .memory_pool
            .set(own.capacity_bytes.try_into().unwrap_or(i64::MAX));
        for (name, bytes) in [
            ("keys", index_bytes),
            ("leases", lease_bytes),
            ("clients", own.standing_bytes),
            ("requests", self.pool.take_peak_request_bytes()),
        ] {
            metrics
                .memory_used
                .with_label_values(&[name])
                .set(bytes as f64);
        }

        let index_percent = lasting_bytes / (self.index_bytes_max() / 100).max(1);
        let mut fullest = match self.other_limiting_voter(members) {
            Some(name) => (index_percent, name, 0),
            None => (index_percent, own_name, own.standing_bytes),
        };
        let too_small = self.too_small();
        if own.percent(lease_bytes) > fullest.0 && !too_small.contains(&self.own_id) {
            fullest = (own.percent(lease_bytes), own_name, own.standing_bytes);
        }

        let mut silent = self.silent.lock().clone();
        silent.retain(|id| !too_small.contains(id));
        for member in members.iter().filter(|member| silent.contains(&member.id)) {
            if let Some(mut usage) = self.peers.lock().get(&member.id).copied() {
                usage.stored_bytes = own.stored_bytes;
                if usage.percent(lease_bytes) > fullest.0 {
                    fullest = (usage.percent(lease_bytes), &member.name, 0);
                }
            }
        }

        let (percent, member, standing_bytes) = fullest;
        let checks = telemetry.local_checks();
        let threshold = if checks.is_set(NEAR_LIMIT) {
            WARNING_RESET_PERCENT
        } else {
            WARNING_PERCENT
        };
        // These say the same, and name a client.
        let is_explained = checks.is_set(TOO_MANY_LEASES) || checks.is_set(TOO_MANY_WATCHERS);
        let detail = (percent >= threshold && !is_explained).then(|| {
            let keys = (lasting_bytes, "the key index", "Delete keys and compact");
            let leases = (lease_bytes, "leases", "Revoke leases");
            let clients = (standing_bytes, "watchers and connections", "Close some");
            let (bytes, largest, remedy) = keys.max(leases).max(clients);
            format!(
                "{member} uses {}% of its memory for keys, leases and clients; at 100%, it rejects new ones. The largest use \
                 is {largest}, with {}. {remedy}, or raise memory-limit.",
                percent.min(100),
                format::bytes(bytes as u64)
            )
        });
        checks.set(NEAR_LIMIT, detail);
    }

    /// Measures what is stored, resizes the cache, and clears the conditions that no longer hold.
    pub(crate) fn refresh(
        &self,
        checks: &LocalChecks,
        options: &MemberOptions,
        store: &SharedStore,
        leases: usize,
    ) {
        let (index_bytes, live_bytes) = {
            let store = store.read();
            (store.index_bytes(), store.live_bytes())
        };
        let lease_bytes = self.lease_bytes(leases);
        // The cache follows the live data, so that a small store does not fill it with old versions.
        let cache_bytes_max = live_bytes
            .saturating_mul(2)
            .min(options.read_cache_bytes_max);
        self.pool
            .refresh(index_bytes + lease_bytes, cache_bytes_max);

        // A small learner or disconnected member counts as if it had this one's pool. Otherwise it could stop all writes.
        let (_, voter_bytes) = self.limiting_voter();
        let members = self.members(index_bytes + lease_bytes);
        let left_for_index = members.iter().map(|(id, member)| {
            let capacity_bytes = if self.index_limits.lock().is_fitting_voter(*id) {
                member.capacity_bytes
            } else {
                member.capacity_bytes.max(options.pool_bytes)
            };
            capacity_bytes.saturating_sub(member.standing_bytes + lease_bytes)
        });
        let index_bytes_max = left_for_index.fold(voter_bytes, usize::min);
        self.index_bytes_max
            .store(index_bytes_max, Ordering::Relaxed);

        let has_recovered = |member: &MemoryUsage, held_bytes: usize| {
            member.admits(2 * held_bytes, RECOVERED_BYTES, Priority::Bulk)
        };
        let own = MemoryUsage {
            stored_bytes: index_bytes + lease_bytes,
            ..self.pool.usage()
        };
        if has_recovered(&own, own.standing_bytes) {
            checks.set(TOO_MANY_WATCHERS, None);
        }
        if members
            .values()
            .all(|each| has_recovered(each, lease_bytes))
        {
            checks.set(TOO_MANY_LEASES, None);
        }
    }
}

/// Adds `bytes` to `memory`, for a watcher on a stream that already has `stream_watchers`, or else for a connection or a
/// stream.
pub(crate) fn admit_standing(
    checks: &LocalChecks,
    memory: &mut StandingMemory,
    (bytes, stream_watchers): (usize, Option<usize>),
    client: &ClientOrigin,
) -> Result<(), Error> {
    let priority = match stream_watchers {
        Some(FEW_WATCHERS_MAX..) => Priority::Bulk,
        _ => Priority::Ordinary,
    };
    if memory.try_grow(bytes, priority) {
        return Ok(());
    }

    let usage = memory.pool_usage();
    if usage.standing_bytes >= usage.stored_bytes && !checks.is_set(TOO_MANY_WATCHERS) {
        let stream = stream_watchers.map_or(String::new(), |count| {
            let watchers = format::plural(count as u64, "watcher", "watchers");
            format!(", on a stream with {watchers}")
        });
        let detail = format!(
            "Watchers, streams and connections have reached memory-limit, and new ones are rejected. The first \
             rejected request was from {}{stream}. Check that client for a leak, or raise memory-limit.",
            describe(client),
        );
        checks.set(TOO_MANY_WATCHERS, Some(detail));
    }
    Err(Error::TooManyWatchers)
}

fn describe(client: &ClientOrigin) -> String {
    let user = match client.user.as_str() {
        "" => "an anonymous client".to_owned(),
        user => format!("user {user:?}"),
    };
    match client.address {
        Some(address) => format!("{user} at {address}"),
        None => user,
    }
}
