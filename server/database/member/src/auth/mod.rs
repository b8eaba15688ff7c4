//! Authentication and authorization: passwords, logins, permissions, users and roles.
//!
//! Start reading at [`authentication`] for logins, at [`identity`] for who a caller is, and at [`permissions`] for
//! request authorization.

pub(crate) mod authentication;
pub(crate) mod connection_info;
pub(crate) mod identity;
pub(crate) mod permissions;
pub(crate) mod request_credentials;
pub(crate) mod requests;
