//! Users and roles as applied, and what this member needs to log users in.

pub(crate) mod authenticator;
pub(crate) mod login_rate_limit;
pub(crate) mod password_hasher;
pub(crate) mod shared_store;
