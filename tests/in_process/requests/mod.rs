//! Requests of a running member, without a network.

use crate::running::Running;

mod auth;
mod damaged_files;
mod large_responses;
mod shares;
