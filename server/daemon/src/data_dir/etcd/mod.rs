//! Data directory in etcd's layout, which installers and backup scripts test, move and delete.
//!
//! ```text
//! DATA/                     unrelated files are ignored
//!   member/                 all member data, so that `rm -r` wipes it and `mv` replaces it
//!     kvorum/               kvorum's data directory
//!     snap/db, wal/*.wal    placeholders: scripts find them, and etcd and etcdutl fail on them
//!     etcd.old/             files of the etcd that was taken over
//!     kvorum.old/           files of kvorum after a conversion to etcd
//! ```
//!
//! In this module, a takeover converts etcd's files to kvorum's, and a conversion does the reverse.
//!
//! A conversion builds its result in a staging directory and then renames files. After a crash, the next start or
//! conversion completes the renames. Start reading at [`EtcdDir::prepare`].

mod conversion;
mod files;
mod layout;
mod native_layout;
mod restore;
mod start;

pub use layout::{EtcdDir, member_data_dir};
