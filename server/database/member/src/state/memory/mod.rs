//! The memory pool: one account for everything that clients make a member hold.
//!
//! [`usage`], [`index_limits`] and [`ledger`] are the rules, without threads or time. [`pool`] shares them between threads, [`meter`] builds
//! responses of unknown size under them, and [`capacity_check`] reports rejections. [`progress`] decides when a slow client gives way,
//! also for the [`permits`] that it holds.
//! `server/decisions/memory-pool.md` has the design.

pub(crate) mod capacity_check;
pub(crate) mod index_limits;
pub(crate) mod lease_keys;
mod ledger;
pub(crate) mod meter;
pub(crate) mod permits;
pub(crate) mod pool;
pub(crate) mod progress;
pub(crate) mod usage;
