//! TLS settings: certificate files, versions and cipher suites, the cluster CA, ACME, and plaintext listeners.
//!
//! Start reading at [`tls`].

pub(crate) mod acme;
pub(crate) mod ca;
pub(crate) mod key_file_mode;
pub(crate) mod plaintext;
pub(crate) mod tls;
pub(crate) mod tls_policy;
