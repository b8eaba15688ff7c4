//! The work of the cluster CA: issuing, renewing, rotating and verifying certificates, and their files in `pki/`.
//!
//! Start reading at [`admin`] for what an administrator requests, at [`verdict`] for who gets in, and at [`renewal`] for a
//! member's own certificates.

pub(crate) mod admin;
mod administrators;
pub(crate) mod client_auth;
pub(crate) mod declared;
pub(crate) mod issue;
pub(crate) mod key_changes;
pub(crate) mod keys_in_use;
pub(crate) mod listener_tls;
pub(crate) mod managed;
pub(crate) mod member_certificate;
pub(crate) mod new_member;
pub(crate) mod options;
pub(crate) mod pki_dir;
pub(crate) mod renewal;
pub(crate) mod rotation;
pub(crate) mod unrecorded;
pub(crate) mod user_sections;
pub(crate) mod validate;
pub(crate) mod verdict;
