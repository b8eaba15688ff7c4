//! Snapshots in etcd's file format, for clients and backups. Those between members are in `peer`.
//!
//! Start reading at [`download`].

pub(crate) mod download;
pub(crate) mod etcd_tables;
mod latest;
pub(crate) mod site_state;
