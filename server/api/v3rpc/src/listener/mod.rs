//! Connections: accepting, TLS and protocol detection, HTTP/1 and HTTP/2.
//!
//! Start reading at [`connection`].

pub(crate) mod acceptor;
pub(crate) mod authority_filter;
pub(crate) mod call_body;
mod charged_writes;
pub(crate) mod coalescing_io;
pub(crate) mod connection;
mod frame_budget;
pub(crate) mod frame_monitor;
mod grown_buffers;
mod handshake_failure;
pub(crate) mod http1;
pub(crate) mod http2;
pub(crate) mod https_redirect;
mod io_pause;
mod read_check;
pub(crate) mod rejection_log;
