//! Scripted faults on clusters under load: members stop, links fail and disks stall. For random faults, see
//! `cargo xtask chaos`.
//!
//! A typical test starts a cluster and a load that records its calls ([`load`]), injects faults, and passes the
//! history to the shared checkers ([`history_check`]). Start with `partitions`. Only one cluster runs at a time,
//! because competing for the CPU would cause spurious elections.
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
use tokio::sync::{Mutex, MutexGuard};

/// Serializes the tests that keep a cluster under load. Hold the guard for the whole test.
///
/// The lock is for `cargo test`. `cargo xtask test` gives each test a process, and knows these tests by their names.
pub(crate) async fn lock_cluster() -> MutexGuard<'static, ()> {
    assert!(
        std::env::var_os("KVORUM_TEST_IS_LIGHT").is_none_or(|is_light| is_light == "false"),
        "add this test to HEAVY_TESTS in packaging/xtask/src/test/selection.rs"
    );

    static RUNNING: Mutex<()> = Mutex::const_new(());
    RUNNING.lock().await
}
