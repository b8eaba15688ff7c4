//! HTTP client for all requests that leave the cluster: backups, notifications and ACME. Peers never use it.
//!
//! It behaves like curl: it honors `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, and trusts the host's CA
//! bundle. Requests are rare, so each one gets its own connection. Start reading at [`send`].

mod progress;
mod request;
mod tls;

pub use request::{RequestError, send};
pub use tls::{RootsError, tls_config};
