//! Caller identity and access rules.
//!
//! Start reading at [`rule`].

pub(crate) mod cert_connections;
pub(crate) mod client_identity;
pub(crate) mod credentials;
pub(crate) mod rule;
