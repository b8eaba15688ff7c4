//! Backups page: status, connection test, snapshots, and browsing.
//!
//! A directory target may be local to the member that takes the backups, so every console reads the files through that
//! member (`source`). They are decrypted and indexed by the console's own member (`browse`).
//! Start reading at [`handlers`].

pub(crate) mod access;
pub(crate) mod browse;
mod download;
pub(crate) mod handlers;
mod source;
