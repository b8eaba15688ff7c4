//! Cluster CA: status, join tokens, revocation and root CA rotation.
//!
//! Start reading at [`handlers`].

mod handlers;
mod status;

pub(crate) use handlers::{
    allow, api_error, authority, create_token, revoke, revoke_token, rotate,
};
