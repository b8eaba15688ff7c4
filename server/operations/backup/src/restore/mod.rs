//! Creates the data directory of a new cluster's member from a snapshot or from backups.
//!
//! Start reading at `snapshot`, which writes the state. `point_in_time` feeds it the files of a backup target, and
//! `access_control` decides on its users and its CA.

mod access_control;
mod contents;
mod error;
mod fallback;
mod initial_cluster;
mod latest_access;
mod live_leases;
mod options;
mod origin;
mod point_in_time;
mod record_queue;
mod site_state;
mod snapshot;
mod snapshot_copy;
mod snapshot_file;
mod squashed_root;
mod time_check;

pub use access_control::{AccessOptions, RestoredAccess};
pub use contents::RestoreContents;
pub use error::RestoreError;
pub use initial_cluster::{InitialCluster, parse_initial_cluster};
pub use options::{RestoreOptions, SiteOptions};
pub use origin::RestoreOrigin;
pub use point_in_time::{PreparedRestore, RestoreStep};
pub(crate) use snapshot::import_database;
pub use snapshot::{RestoredMember, check_empty, check_not_reinstating, restore};
pub use snapshot_copy::SnapshotCopy;
pub use snapshot_file::{SnapshotSource, restore_snapshot_file};
