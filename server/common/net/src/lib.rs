//! Sockets: outgoing connections, and what all listeners share.
//!
//! [`connect`] opens every outgoing connection. [`stream_socket`] accepts TCP and Unix connections alike, and
//! [`UnauthenticatedConnections`] limits those that have not proven an identity yet. [`Client`] is the HTTP client of
//! backups and notifications.
//!
//! The client behaves like curl: it honors `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, and trusts the
//! host's CA bundle.

mod accept_encoding;
mod dial;
mod pool;
mod progress;
mod request;
pub mod stream_socket;
mod tls;
mod unauthenticated;

pub use accept_encoding::accepts_encoding;
pub use dial::{connect, connect_to_any, first_success, resolve, resolve_blocking};
pub use request::{Client, RequestError, send};
pub use tls::{RootsError, tls_config};
pub use unauthenticated::{
    ConnectionSlot, UnauthenticatedConnections, address_prefix, select_victim,
};
