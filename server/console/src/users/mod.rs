//! Users and roles.
//!
//! Start reading at [`handlers`].

pub(crate) mod handlers;
