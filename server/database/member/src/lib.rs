//! Runtime of a cluster member: threads, timers, proposals, reads and watch streams around the replica.
//!
//! ```text
//! I/O thread (a MemberHandle) --commands--> replica thread --log batches--> log thread --durable--> replica thread
//!        ^                                       |  apply
//!        +---------- responses, events ----------+----> store thread: flush, compact
//! ```
//!
//! Reads of the store do not involve the replica thread: they lock the shared store one page at a time. Only the read
//! index of a linearizable read goes through the replica.
//!
//! Start reading at [`Member::start`] for startup and recovery, and at [`MemberHandle`] for the request API.

mod auth;
pub mod auth_tokens;
mod cluster;
mod cluster_key;
mod console;
mod deletions;
pub mod duty;
mod exit_reason;
mod handle;
mod identity;
pub mod internals;
mod kv;
mod lifecycle;
mod options;
mod random;
mod record;
pub mod request_memory;
mod runtime;
pub mod settings;
mod snapshot;
mod start_error;
mod state;

pub use crate::cluster::{arbiter, data_loss, earlier_files, fence};
pub use auth::authentication::AuthenticateError;
pub use auth::connection_info::{AdminIdentity, Administrator, ConnectionInfo, VerifiedUser};
pub use auth::identity::{CallerIdentity, Credential};
pub use auth::permissions::ReadPermit;
pub use auth::request_credentials::Admission;
pub use cluster::address_change::{AddressUpdates, RelocateError};
pub use cluster::membership::FOUNDERS_WAIVED_RECORD;
pub use cluster::membership::{AddedMember, MembershipError, Replacement};
pub use cluster::online::Offline;
pub use cluster::planned_identity::{PlannedIdentity, planned_identity};
pub use cluster::removal::Removal;
pub use cluster_key::ClusterKeySource;
pub use console::actor::Actor;
pub use console::admin_error::AdminError;
pub use console::tables as console_tables;
pub use exit_reason::{ExitReason, can_be_replaced};
pub use handle::liveness::Liveness;
pub use handle::{AuthHandle, ClusterHandle, MaintenanceHandle, MemberHandle};
pub use identity::MemberIdentity as Identity;
pub use kv::auto_compaction;
pub use kv::full_disk::FullDiskWithdrawal;
pub use kv::hash::StoreHash;
pub use kv::large_range::{EncodedRange, RangeOutput};
pub use kv::peer_resources::PeerLimits;
pub use kv::range_stream::{RangeChunk, RangeStream, RangeSummary};
pub use kv::shares::{Holdings, ShareUse};
pub use kv::store_reader::StoreReader;
pub use kv::watch_list::{ClientWatch, WatchClient, WatchList, WatchRef, WatchRefError};
pub use kv::watch_stream::WatchStream;
pub use kv::write_room::WriteRoom;
pub use kvorum_admin_api::ErrorCode;
pub use kvorum_admin_api::STATUS_CODE_NAMES;
pub use kvorum_core::Error;
pub use kvorum_core::auth::{AuthInfo, AuthStore as AuthView, RequiredPermission};
pub use kvorum_core::command_result::AuthResult;
pub use kvorum_core::watch::WatchFrame;
pub use kvorum_pki::local_socket::administrator as local_administrator;
pub use kvorum_storage::panic_as_corruption;
pub use lifecycle::Member;
pub use lifecycle::files::OpenedStorage;
pub use lifecycle::files::inspect as inspect_data_dir;
pub use options::{ClusterState, CompactionPolicy, InitialMember, MemberOptions};
pub use record::{Record, RecordError, Unreadable};
pub use runtime::audit_lines::AUDIT_LOG_TARGET;
pub use runtime::backup_space::{BackupSpace, Spare};
pub use runtime::disk_quota::DiskQuota;
pub use runtime::free_space::SpaceStatus;
pub use runtime::nospace_recovery::NospaceRecovery;
pub use settings::SettingsHandle;
pub use snapshot::download::{SnapshotChunk, SnapshotError, SnapshotStream};
pub use snapshot::site_state::{
    DISMISSALS_RECORD, SITE_RECORD, SiteState, StateRows, WITHHELD_USER_RECORDS, restored_records,
};
pub use start_error::{BootstrapError, StartError};
pub use state::auth::password_hasher::PasswordError;
pub use state::console_query::ConsoleQuery;
pub use state::memory::index_limits::INDEX_BYTES_MIN;
pub use state::memory::permits::{BlockedByOwnRequests, Permit, Permits};
pub use state::memory::pool::{
    MemoryClient, MemoryPool, MemoryReservation, REPLY_FREE_BYTES, StandingMemory,
};
pub use state::memory::progress::{
    ConnectionProgress, Stalled, StreamTransfer, TrackedSocket, Transfer,
};
pub use state::memory::usage::MemoryUsage;
pub use state::planned_removal::PlannedRemoval;
pub use state::watch_service::ended_watches::{EndedWatch, REPORTED_KEY_BYTES_MAX};
pub use state::watch_service::read_receipt::ReadReceipt;
