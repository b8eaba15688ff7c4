//! Members that run inside the test's process.
//!
//! These tests can read a member's state, so they know when a change has been applied. Those in `tests/it` use only
//! the binary and its commands.
#![allow(clippy::print_stdout, reason = "the tests print measurements")]

mod client_access;
mod member_certificates;
mod reports;
mod requests;
mod running;
