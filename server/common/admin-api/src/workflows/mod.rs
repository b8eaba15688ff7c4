//! Guided administration tasks: connecting an application, upgrading, and recovering from quorum loss.

pub mod applications;
pub mod recovery;
pub mod upgrade;
