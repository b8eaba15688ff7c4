//! Connection to a member: endpoints, TLS and calls.
//!
//! Start reading at [`connection`].

pub(crate) mod connection;
pub(crate) mod endpoint;
pub(crate) mod error;
pub(crate) mod http;
pub(crate) mod tls;
pub(crate) mod tls_error;
