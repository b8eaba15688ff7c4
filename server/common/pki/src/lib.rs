//! Cluster CA and TLS: keys, certificates and identities, join tokens, encryption of stored secrets, TLS
//! configurations of all listeners, and public certificates via ACME. Start at [`TrustStore`] for verification and at
//! [`IssuingCa`] for issuance.
//!
//! A cluster has a *trust domain*, which never changes, a *root CA*, whose key is used a few times a year, and an
//! *issuing CA*, which signs all other certificates. The identity of a certificate's holder is its only `kvorum://`
//! URI. Only the verified public key of a signing request is used.
//!
//! The crate accesses neither the replicated state nor the network, except in [`acme`]. The current time is a
//! parameter, and only [`safe_path`], [`secret_files`], [`text_file`], [`redact`] and [`local_socket`] access files.

pub mod acme;
pub mod age_keys;
pub mod csr;
pub mod local_socket;
pub mod recovery_key;
pub mod redact;
pub mod safe_path;
pub mod seal;
pub mod secret_files;
pub mod text_file;
pub mod tls;

mod ca;
mod certificate_error;
mod chain;
mod client_claim;
mod crypto_provider;
mod declared_key;
mod der;
mod error;
mod identity;
mod join_token;
mod key;
mod pem;
mod serial;
mod subject;
mod trust_domain;
mod trust_store;
mod validity;

pub use ca::{IssuingCa, RootCa};
pub use certificate_error::CertificateError;
pub use chain::{
    CertificateChain, KeyPairChain, certificates_from_pem, certificates_to_pem, fingerprint,
    spki_sha256,
};
pub use client_claim::ClientClaim;
pub use crypto_provider::provider;
pub use declared_key::{PublicKeyDigest, declared_certificate};
pub use error::PkiError;
pub use identity::{CertificateIdentity, IdentityKind, check_subject_name, parse_identity};
pub use join_token::{JoinToken, JoinTokenParseError, RootPin};
pub use key::KeyPair;
pub use pem::describe_pem_error;
pub use serial::Serial;
pub use subject::CertificateSubject;
pub use tls::ReloadableTls;
pub use trust_domain::TrustDomain;
pub use trust_store::{CertificatePurpose, RetiredRoots, TrustStore};
pub use validity::{MEMBER_CERT_LIFETIME, Validity};
