//! Names, formats and encryption of backup files. Snapshots use etcd's format (see `kvorum-etcd-files`).
//!
//! Start reading at [`Entry`], whose name authenticates a file and links it to its predecessor.

mod change_log;
mod encryption;
mod file_name;
mod rows;
mod time;

pub use change_log::ChangeLogError;
pub(crate) use change_log::{ChangeLog, Mark};
pub use encryption::{DecryptionKeys, EncryptionError, PrivateKey};
pub(crate) use encryption::{Encryptor, PublicKey, decrypt, decrypt_to, encrypt};
pub use file_name::{BackupFile, Entry, SnapshotFile, TimelineId};
pub(crate) use file_name::{Digest, EntryKind};
pub(crate) use rows::{decode_rows, encode_rows};
pub use time::{ParseTimeError, format_time, parse_time};
