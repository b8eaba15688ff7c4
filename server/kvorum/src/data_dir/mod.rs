//! Preparation of the data directory before the member opens it: well-known files, ownership, and etcd's layout.
//!
//! Start reading at [`setup`].

pub(crate) mod etcd;
pub(crate) mod files;
pub(crate) mod owner;
pub(crate) mod setup;
