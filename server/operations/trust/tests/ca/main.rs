//! Members of clusters with their own CA, in this process and over real sockets: joining, renewal, root CA rotation
//! and revocation.
#![allow(clippy::print_stdout, reason = "the tests print measurements")]

mod host;
mod join;
mod removal;
mod renewal;
mod rotation;
