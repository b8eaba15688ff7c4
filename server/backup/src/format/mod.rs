//! Names, formats and encryption of backup files. Snapshots use etcd's format (see `kvorum-etcd-files`).
//!
//! Start reading at [`BackupFile`], which lists the kinds of files.

mod access_rows;
mod change_log;
mod encryption;
mod file_name;

pub(crate) use access_rows::{decode_access_rows, encode_access_rows};
pub use change_log::{ChangeLog, ChangeLogError, Mark};
pub use encryption::{DecryptionKeys, EncryptionError, Encryptor, KeyError, PrivateKey, PublicKey};
pub(crate) use encryption::{decrypt, decrypt_to, encrypt};
pub use file_name::{
    Access, BackupFile, Changes, ParseTimeError, Snapshot, format_time, parse_time,
};
