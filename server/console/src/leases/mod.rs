//! Leases, locks and elections.
//!
//! Start reading at [`handlers`].

pub(crate) mod handlers;
