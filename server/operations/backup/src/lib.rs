//! Backup and restore, and all other operations on the files of a stopped member.
//!
//! A backup consists of snapshots in etcd's format and a chain of the changes between them, encrypted and authenticated,
//! in a directory or an S3 bucket. Start reading at `service` for backups, and at `restore` for restores.
//!
//! | Module | Content |
//! |---|---|
//! | `service` | the backup service of a running member |
//! | `restore` | restore from a snapshot or to a point in time |
//! | `excerpt`, `finder` | some keys and revisions of the backups as a store, and the search for their files |
//! | `etcd` | conversion of a member's files from and to etcd's |
//! | `offline` | inspection of a stopped member, and recovery from quorum loss |
//! | `access` | which access remains when a cluster goes back to an earlier state, without I/O |
//! | `site`, `keys` | the authenticated files of one site, and the keys of its members |
//! | `backup_target` | access to the directory or bucket, and the local spool |
//! | `catalog` | timelines, restore planning and retention, without I/O |
//! | `format` | file names, file formats and encryption |

mod access;
mod backup_target;
mod catalog;
mod etcd;
mod excerpt;
mod finder;
mod format;
mod keys;
mod offline;
mod restore;
mod service;
mod site;

pub use kvorum_member::StoreHash;
pub use offline::SnapshotStatus;

pub use access::WithheldUser;
pub use backup_target::{AllowedPaths, BackupTarget, S3Config, TargetConfig, TargetError};
pub use catalog::{Catalog, PlanError, RestorablePoint, RestorePlan, RestorePoint};
pub use etcd::{ConvertedMember, FIRST_WAL_FILE, StoppedEtcd, convert_to_etcd};
pub use excerpt::{
    BaseState, Excerpt, ExcerptError, ExcerptPlan, FileSource, KeySelection, Selection, Window,
};
pub use finder::{FindError, FindRequest, FoundFiles};
pub use format::{
    BackupFile, ChangeLogError, DecryptionKeys, EncryptionError, Entry, PrivateKey, SnapshotFile,
    TimelineId,
};
pub use offline::{
    ForceNewClusterOptions, ForcedCluster, LogPosition, MemberFilesSummary, OfflineError,
    PLACEHOLDER, RECOVERY_RECORD, VerifyReport, check_snapshot, file_hash, force_new_cluster,
    has_cluster_ca, initial_metadata, inspect, is_database_copy, is_placeholder, keep_ended_access,
    remove_other_members, snapshot_hash, snapshot_status, temp_file, verify,
};
pub use restore::{
    AccessOptions, InitialCluster, PreparedRestore, RestoreContents, RestoreError, RestoreOptions,
    RestoreOrigin, RestoreStep, RestoredAccess, RestoredMember, SiteOptions, SnapshotCopy,
    SnapshotSource, check_empty, check_not_reinstating, parse_initial_cluster, restore,
    restore_snapshot_file,
};
pub use service::{
    BackupConfig, BackupError, BackupService, Backups, CheckError, HostConfig, InvalidSetting,
    ReadPeerSpool, S3Environment, SpoolPart, read_spool,
};
pub use site::{Site, find_backups};
