//! Names, formats and encryption of backup files. Snapshots use etcd's format (see `kvorum-etcd-files`).
//!
//! Start reading at [`Entry`], whose name authenticates a file and links it to its predecessor.

mod change_log;
mod compression;
mod encryption;
mod file_name;
mod lease_update;
mod parts;
mod rows;
mod time;

pub use change_log::ChangeLogError;
pub(crate) use change_log::{ChangeLog, Mark};
pub(crate) use compression::{SnapshotEncoder, decode_snapshot};
pub use encryption::{DecryptionKeys, EncryptionError, PrivateKey};
pub(crate) use encryption::{PublicKey, decrypt, encrypt};
pub use file_name::{BackupFile, Entry, SnapshotFile, TimelineId};
pub(crate) use file_name::{Digest, EntryKind};
pub(crate) use lease_update::{LeaseTable, LeaseTerms, LeaseUpdate, full_lease};
pub(crate) use rows::{decode_rows, encode_rows, is_undated, undated_row};
