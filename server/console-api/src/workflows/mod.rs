//! Guided administration tasks: connecting an application and recovering from quorum loss.

pub mod applications;
pub mod recovery;
