//! Backup and restore, and all other operations on the files of a stopped member.
//!
//! A backup consists of snapshots in etcd's format and logs of the changes between them, stored in a directory or an S3
//! bucket. Start reading at `service` for backups, and at `restore` for restores.
//!
//! | Module | Content |
//! |---|---|
//! | `service` | the backup service of a running member |
//! | `restore` | restore from a snapshot or to a point in time, and automatic restore after corruption |
//! | `browse` | view of the keys at one point of the backups |
//! | `etcd` | conversion of a member's files from and to etcd's |
//! | `offline` | inspection of a stopped member, and recovery from quorum loss |
//! | `target` | access to the directory or bucket, and the local spool |
//! | `catalog` | restore planning, snapshot scheduling and retention, without I/O |
//! | `format` | file names, file formats and encryption |

mod browse;
mod catalog;
mod etcd;
mod format;
mod offline;
mod restore;
mod service;
mod target;

pub use kvorum_member::{SnapshotStatus, StoreHash};

pub use browse::{BackupView, KeyVersion, ViewEntry, ViewError, ViewPlan, ViewSource};
pub use catalog::{Catalog, PlanError, RestorePlan, RestorePoint};
pub use etcd::{ConvertedMember, FIRST_WAL_FILE, StoppedEtcd, convert_to_etcd};
pub use format::{
    Access, BackupFile, ChangeLog, ChangeLogError, Changes, DecryptionKeys, EncryptionError,
    Encryptor, KeyError, Mark, ParseTimeError, PrivateKey, PublicKey, Snapshot, format_time,
    parse_time,
};
pub use offline::{
    ForceNewClusterOptions, ForcedCluster, LogPosition, MemberFilesSummary, OfflineError,
    PLACEHOLDER, VerifyReport, check_snapshot, file_hash, force_new_cluster, has_cluster_ca,
    initial_metadata, inspect, is_placeholder, remove_other_members, snapshot_hash,
    snapshot_status, temp_file, verify,
};
pub use restore::{
    InitialCluster, RESTORING, RestoreError, RestoreOptions, RestoredCluster, RestoredMember,
    SnapshotCopy, auto_restore, check_empty, is_own_entry, parse_initial_cluster,
    reject_development_build, restore, restore_backup,
};
pub use service::{BackupConfig, BackupService, Backups, CheckError, HostConfig, InvalidSetting};
pub use target::{
    AllowedPaths, BackupTarget, LocalFile, S3Config, TargetConfig, TargetError, Upload,
};
