//! Reads and writes of keys on behalf of a user.
//!
//! Start reading at [`store`].

pub(crate) mod bulk_status;
pub mod error;
pub mod input;
pub mod key_range;
pub mod store;
