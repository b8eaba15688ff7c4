//! The join protocol, with which a host or a client obtains a certificate for a token, or renews one.
//!
//! [`client`] runs on the host that joins, and [`server`] on a member.

pub(crate) mod client;
pub(crate) mod rejection;
mod renewal;
pub(crate) mod server;
