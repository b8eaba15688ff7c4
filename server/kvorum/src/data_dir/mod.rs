//! The data directory: well-known files, ownership, and etcd's layout.
//!
//! Start reading at [`files`].

pub(crate) mod etcd;
pub(crate) mod files;
pub(crate) mod owner;
