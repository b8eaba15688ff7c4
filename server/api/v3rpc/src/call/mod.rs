//! A call from its request to its response: checks, limits, dispatch to the service, and accounting. gRPC and the
//! JSON gateway share this path.
//!
//! Start reading at [`unary`].

mod first_key;
pub(crate) mod learner;
mod outcome;
pub(crate) mod server_streaming;
pub(crate) mod slow_request;
pub(crate) mod trace;
pub(crate) mod traffic;
pub(crate) mod unary;
