//! The data directory: well-known files, ownership, and etcd's layout.
//!
//! Start reading at [`files`].

pub mod etcd;
pub(crate) mod files;
pub mod owner;
