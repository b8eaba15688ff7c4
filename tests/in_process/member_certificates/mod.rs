//! The life of a member's certificate: joining, renewal, root CA rotation, removal and restore.
//!
//! Start at `host.rs`, the fixture.

mod host;
mod join;
mod removal;
mod renewal;
mod restore;
mod rotation;
