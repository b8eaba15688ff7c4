//! Scripted faults on clusters under load: members stop, links fail and disks stall. For random faults, see
//! `cargo xtask chaos`.
//!
//! A typical test starts a cluster and a load that records its calls ([`load`]), injects faults, and passes the
//! history to the shared checkers ([`history_check`]). Start with `partitions`. Only one cluster runs at a time,
//! because competing for the CPU would cause spurious elections.
//!
//! | Variable | Default | Meaning |
//! |---|---|---|
//! | `KVORUM_TEST_CLUSTER_OF` | `kvorum` | `etcd` runs the same tests against etcd |
//! | `KVORUM_TEST_CLUSTER_SEED` | 1 | seed for the victims and timing of faults |
//! | `KVORUM_TEST_CLUSTER_CYCLES` | 1 | rounds of resizing to 3, 5, 3, 1 and 3 members |
//! | `KVORUM_TEST_CLUSTER_EIO` | 3 | number of failed syncs; any value but 3 fails each sync from the first in turn |
//! | `KVORUM_TEST_CLUSTER_FREEZES` | 2 | number of disk stalls on the leader |
//! | `KVORUM_TEST_CLUSTER_ROLLS` | 1 | number of rolling restarts |
//! | `KVORUM_TEST_CLUSTER_BEHIND_MIB` | 96 | MiB written while a member is down |
//! | `KVORUM_TEST_CLUSTER_KEYS` | 20000 | number of keys for restart and catch-up |
//! | `KVORUM_TEST_CLUSTER_FLOOD_CALLS` | 4000 | concurrent calls of a flooding client |
//! | `KVORUM_TEST_CLUSTER_CHURN_SECONDS` | 30 | duration of the churn test |
//! | `KVORUM_TEST_CLUSTER_NO_LEADER_SECONDS` | 8 | duration of clientv3 calls while one member has no leader |
//! | `KVORUM_TEST_CLUSTER_BACKUP_SECONDS` | 20 | duration of the writes in the backup test |

mod backups;
mod catch_up;
mod checker_selftest;
mod churn;
mod client_libraries;
mod client_limits;
mod disk_faults;
mod forwarding;
mod graceful_stop;
pub(crate) mod latency;
mod membership;
mod no_leader;
mod overload;
mod partitions;
mod self_replacement;
mod strace;

use kvorum_chaos::{history_check, load};
use kvorum_tests::rng::Rng;
use tokio::sync::{Mutex, MutexGuard};

/// Serializes the tests that run a cluster. Hold the guard for the whole test.
pub(crate) async fn lock_cluster() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::const_new(());
    RUNNING.lock().await
}

/// Returns the random generator for a test.
fn seed() -> Rng {
    Rng::new(crate::number_from_env("KVORUM_TEST_CLUSTER_SEED", 1))
}
