//! Scripted faults on clusters under load: members stop, links fail and disks stall. For random faults, see
//! `cargo xtask chaos`.
//!
//! A typical test starts a cluster and a load that records its calls ([`load`]), injects faults, and passes the
//! history to the shared checkers ([`history_check`]). Start with `partitions`.
//!
//! `KVORUM_TEST_CLUSTER_OF=etcd` runs the same tests against etcd.

mod backup_gaps;
mod backups;
mod catch_up;
mod checker_selftest;
mod churn;
mod client_libraries;
mod client_limits;
mod disk_faults;
mod forwarding;
mod graceful_stop;
mod key_history;
pub(crate) mod latency;
mod membership;
mod no_leader;
mod ordinary_faults;
mod overload;
mod partitions;
mod self_replacement;
pub(crate) mod strace;

use kvorum_chaos::{history_check, load};
