//! Access to the member's key-value store.
//!
//! Start reading at [`keys`].

pub(crate) mod error;
pub(crate) mod key_range;
pub(crate) mod keys;
