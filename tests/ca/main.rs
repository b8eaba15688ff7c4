//! Tests of the client listener of a member with a cluster CA: administrator access, and revocation of certificates and
//! users. Everything runs in one process, so tests know when a change has been applied. Start at `cluster.rs`, the
//! fixture.
#![allow(clippy::print_stdout, reason = "tests print measurements")]

mod administrators;
mod auth_disabled;
mod debug_vars;
mod in_process;
mod revoked;
mod sessions;
mod tokens;
