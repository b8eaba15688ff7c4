//! Authentication and authorization: passwords, logins, permissions, users and roles.
//!
//! Start reading at [`authentication`] for logins, at [`identity`] for who a caller is, and at [`permissions`] for
//! request authorization.

pub(crate) mod admission;
pub(crate) mod authentication;
pub(crate) mod authenticator;
pub(crate) mod connection_info;
pub(crate) mod identity;
pub(crate) mod login_rate_limit;
pub(crate) mod password_hasher;
pub(crate) mod permissions;
pub(crate) mod requests;
pub(crate) mod shared_store;
