//! Sockets, and the origin of a client's connection and requests.

pub(crate) mod client_origin;
pub(crate) mod connection_info;
