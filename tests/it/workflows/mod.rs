//! Guided tasks whose printed commands must work as printed: connecting an application, and recovering from quorum loss.

mod connect;
mod recovery;
