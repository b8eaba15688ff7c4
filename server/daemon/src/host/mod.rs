//! This host and process: systemd, resource limits, addresses and file owners.
//!
//! Start reading at [`process`].

pub mod allocator;
pub mod file_owner;
pub(crate) mod memory_limits;
pub mod network;
pub(crate) mod port_user;
pub(crate) mod process;
pub(crate) mod signals;
pub mod sudo;
pub(crate) mod systemd;
