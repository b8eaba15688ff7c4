//! Requests of a running member, without a network.

mod auth;
mod damaged_files;
mod large_responses;
mod running;

use running::Running;
