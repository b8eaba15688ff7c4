//! Cluster CA: status, join tokens, revocation and root CA rotation.
//!
//! Start reading at [`handlers`].

mod handlers;
mod status;

pub(crate) use handlers::{allow, authority, create_token, revoke, revoke_token, rotate};
