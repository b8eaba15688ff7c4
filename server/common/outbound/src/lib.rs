//! Outgoing connections: [`connect`] for all of them, and the HTTP client of backups and notifications.
//!
//! The client behaves like curl: it honors `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, and trusts the
//! host's CA bundle. Requests are rare, so each one gets its own connection. Start reading at [`send`].

mod dial;
mod progress;
mod request;
mod tls;

pub use dial::{connect, resolve, resolve_blocking};
pub use request::{RequestError, send};
pub use tls::{RootsError, tls_config};
