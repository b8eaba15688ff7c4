//! Login: request authentication, sessions, setup links, passwords and the audit log.
//!
//! Start reading at [`Gate`].

pub(crate) mod audit_log;
mod cookie;
mod flows;
mod gate;
mod handlers;
mod json_body;
mod password;
mod session;

pub use gate::Login;
pub(crate) use gate::{Caller, Gate, LOCAL_USER};
pub(crate) use handlers::{
    change_password, session, set_up, set_up_check, sign_in, sign_in_by_certificate, sign_out,
};
pub(crate) use json_body::{JsonBody, is_json};
pub(crate) use password::{Password, check as check_password};
