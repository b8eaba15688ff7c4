//! Leases: keys that are deleted together unless a client keeps the lease alive. (etcd: server/lease/lessor.go)
//!
//! The lease table is replicated, but deadlines exist only on the leader: renewals do not go through the log, and the
//! leader proposes a revocation when a lease expires. It also checkpoints remaining TTLs, so that frequent elections
//! cannot keep an abandoned lease alive. Start reading at [`Lessor`].

mod expiry;
mod key_memory;
mod lessor;
mod report;

#[cfg(test)]
mod tests;

pub use key_memory::{LeaseKeyMemory, SMALL_REVOCATION_BYTES};
pub use lessor::{LeaseKeys, LeaseTimeToLive, Lessor, RenewResult};
pub use report::{LeaseReport, LeaseStatus};

/// Maximum TTL that clients can request, in seconds.
pub const TTL_MAX_S: i64 = 9_000_000_000;
