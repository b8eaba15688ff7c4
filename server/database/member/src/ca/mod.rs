//! Cluster CA and the certificates of a member.
//!
//! The CA state is replicated (`kvorum_core::ca`); this module acts on it. Start reading at [`CertificateManager`]. It
//! opens the files in `pki/` before any listener starts and provides every listener's TLS configuration. It then runs
//! in the background: it updates the files when the CA state changes, renews this member's certificates, reports them
//! to the cluster, and handles join requests. On the leader it also advances root CA rotations.
//!
//! Private keys exist only in the members' files and, encrypted, in the replicated state. Each member signs its own
//! certificates, and only while it is in the member list.

mod admin;
mod catch_up;
mod certificate_manager;
mod client_auth;
mod declared;
mod formation;
mod issue;
mod join;
mod join_server;
mod key_changes;
mod keys_in_use;
mod listener_tls;
mod managed;
mod new_member;
mod options;
mod pki_dir;
mod renewal;
mod replacement;
mod rotation;
#[cfg(test)]
mod tests;
mod validate;

pub use crate::ca_key_store::{CaRequestError, CertificateLifetimes, MemberCertError};
pub use admin::CaChange;
pub use certificate_manager::CertificateManager;
pub use client_auth::{ClientCertAuthenticator, ClientCertError, VerifiedClient};
pub use formation::{FormationProgress, OldFiles, WaitingHost};
pub use issue::KeyOrigin;
pub use join::{JoinError, JoinOptions, JoinedMember, enroll, join, rejoin, renew};
/// Describes why a handshake failed and what to do.
pub use kvorum_pki::tls::describe_io_error as explain_tls;
pub use listener_tls::ListenerTlsConfigs;
pub use new_member::create_ca;
pub use new_member::{migrate_ca, saved_cluster_key};
pub use options::CaOptions;
pub(crate) use replacement::ReplacementCert;
pub use replacement::has_certificate_for;
