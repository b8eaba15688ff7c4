//! Who may be a member or a client: the cluster CA, joining, declared clusters, and the replacement of a member.
//!
//! The CA state is replicated (`kvorum_core::ca`); this crate acts on it through a [`MemberHandle`](kvorum_member::MemberHandle).
//! Start reading at [`CertificateManager`]. It opens the files in `pki/` before any listener starts and provides every
//! listener's TLS configuration. It then runs in the background: it updates the files when the CA state changes, renews
//! this member's certificates, reports them to the cluster, and handles join requests. On the leader it also advances root
//! CA rotations. Requests of administrators go through a [`CaHandle`].
//!
//! Private keys exist only in the members' files and, encrypted, in the replicated state. Each member signs its own
//! certificates, and only while it is in the member list.

mod certificates;
mod formation;
mod handle;
mod join;
mod key_store;
mod manager;
pub mod replacement;
#[cfg(test)]
mod tests;

pub use certificates::admin::CaChange;
pub use certificates::client_auth::{ClientCertAuthenticator, VerifiedClient};
pub use certificates::declared::create_certificate_dir;
pub use certificates::issue::KeyOrigin;
pub use certificates::listener_tls::ListenerTlsConfigs;
pub use certificates::managed::inherit_managed;
pub use certificates::member_certificate::has_certificate_for;
pub use certificates::new_member::{create_ca, migrate_ca, saved_cluster_key};
pub use certificates::options::CaOptions;
pub use certificates::user_sections::SectionReporter;
pub use formation::{FORMER_CLUSTER_RECORD, FormationProgress, OldFiles, WaitingHost, reinstate};
pub use handle::{CaHandle, MemberCa};
pub use join::client::{JoinError, JoinOptions, JoinedMember, enroll, join, rejoin, renew};
pub use key_store::{CaRequestError, CertificateLifetimes, MemberCertError};
pub use manager::CertificateManager;
