//! Guided administration tasks: connecting an application, upgrading, and recovering from quorum loss.

pub mod applications;
pub mod instances;
mod keys_text;
pub mod recovery;
pub mod upgrade;
