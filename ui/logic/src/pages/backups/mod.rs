//! Backups page: status, setup and restore instructions.

pub mod restore_guide;
pub mod setup;
pub mod status;
