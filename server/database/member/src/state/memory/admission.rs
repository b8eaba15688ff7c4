//! Memory that clients make a member hold, beyond the data: watchers, leases, and the one request that may overdraw the
//! budget for large requests.
//!
//! Watchers and leases each get an eighth of the usable memory. The last quarter of a share is left to ordinary use, such
//! as locks, so that a client with a leak is the first to be rejected. Leases are checked when they are proposed, so
//! members with different limits cannot diverge.

use std::sync::atomic::Ordering;

use kvorum_admin_api::format;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::Error;
use kvorum_telemetry::{ClientOrigin, Condition};

use crate::state::MemberState;

/// Memory for the tail of the log and for entries on their way to the disk and the peers, in bytes.
const LOG_BUFFER_BYTES: usize = 12 << 20;
/// Memory of a lease without keys on the leader, in bytes.
const LEASE_BYTES: usize = 320;
/// Longest TTL of a lease that may use the last quarter, in seconds. Such leases do not pile up.
const SHORT_TTL_MAX_S: i64 = 600;
/// Number of watchers up to which a stream may use the last quarter.
const FEW_WATCHERS_MAX: usize = 16;

const TOO_MANY_WATCHERS: Condition = Condition::new(
    CheckName::MemoryLimit,
    CheckSeverity::Warning,
    "Too many watchers",
)
.with_link("View watches", "/watches");
const TOO_MANY_LEASES: Condition = Condition::new(
    CheckName::MemoryLimit,
    CheckSeverity::Warning,
    "Too many leases",
)
.with_link("View leases", "/leases");

fn share_bytes(shared: &MemberState, is_ordinary: bool) -> usize {
    let share = shared.options.memory_bytes / 8;
    if is_ordinary { share } else { share / 4 * 3 }
}

fn lease_count(shared: &MemberState) -> usize {
    usize::try_from(shared.published.leases.load(Ordering::Relaxed)).unwrap_or(usize::MAX)
}

/// Admits a watcher of `bytes` to a stream that already has `stream_watchers`.
pub(crate) fn admit_watcher(
    shared: &MemberState,
    (bytes, stream_watchers): (usize, usize),
    client: &ClientOrigin,
) -> Result<(), Error> {
    let share = share_bytes(shared, stream_watchers < FEW_WATCHERS_MAX);
    if shared.memory.watchers().bytes() + bytes <= share {
        return Ok(());
    }

    if !shared.telemetry.local_checks().is_set(TOO_MANY_WATCHERS) {
        let detail = format!(
            "Watchers have reached their share of memory-limit, and new ones are rejected. The first was from {}, on a \
             stream with {}. Check that client for a leak, or raise memory-limit.",
            describe(client),
            format::plural(stream_watchers as u64, "watcher", "watchers"),
        );
        shared
            .telemetry
            .local_checks()
            .set(TOO_MANY_WATCHERS, Some(detail));
    }
    Err(Error::TooManyWatchers)
}

/// Admits a lease with a TTL in seconds.
pub(crate) fn admit_lease(
    shared: &MemberState,
    ttl_s: i64,
    user: Option<&str>,
) -> Result<(), Error> {
    let leases = lease_count(shared);
    if leases * LEASE_BYTES < share_bytes(shared, ttl_s <= SHORT_TTL_MAX_S) {
        return Ok(());
    }

    if !shared.telemetry.local_checks().is_set(TOO_MANY_LEASES) {
        let client = ClientOrigin {
            user: user.unwrap_or_default().to_owned(),
            ..ClientOrigin::default()
        };
        let detail = format!(
            "{} leases have reached their share of memory-limit, and new ones are rejected. The first was from {}. \
             Check that client for a leak and revoke its leases, or raise memory-limit.",
            format::count(leases as u64),
            describe(&client),
        );
        shared
            .telemetry
            .local_checks()
            .set(TOO_MANY_LEASES, Some(detail));
    }
    Err(Error::TooManyLeases)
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

/// Sets the ceiling for a single request to the memory that is left, and clears the conditions that no longer hold.
pub(crate) fn refresh(shared: &MemberState) {
    let options = &shared.options;
    let watcher_bytes = shared.memory.watchers().bytes();
    let lease_bytes = lease_count(shared) * LEASE_BYTES;
    for (condition, bytes) in [
        (TOO_MANY_WATCHERS, watcher_bytes),
        (TOO_MANY_LEASES, lease_bytes),
    ] {
        if bytes < share_bytes(shared, true) / 2 {
            shared.telemetry.local_checks().set(condition, None);
        }
    }

    let (index_bytes, data_bytes) = {
        let store = shared.store.read();
        let data_bytes = usize::try_from(store.size().total()).unwrap_or(usize::MAX);
        (store.index_bytes(), data_bytes)
    };
    let cache_bytes = options.value_cache_bytes.min(data_bytes.saturating_mul(2));
    let write_bytes = options.unflushed_bytes_max + LOG_BUFFER_BYTES;
    let used_bytes = index_bytes
        + cache_bytes
        + write_bytes
        + watcher_bytes
        + lease_bytes
        + options.large_request_bytes;

    // Any value that could be written can also be read, with the copies that a response in JSON needs.
    let left_bytes = options.memory_bytes.saturating_sub(used_bytes);
    let ceiling_bytes = left_bytes.max(options.max_request_bytes.saturating_mul(6));
    shared.memory.replies().set_ceiling_bytes(ceiling_bytes);
}
