//! Live status and the metrics history.
//!
//! Start reading at [`overview`].

pub(crate) mod history;
pub(crate) mod overview;
pub(crate) mod overview_reader;
pub(crate) mod overview_stream;
mod peer_copies;
pub(crate) mod traffic;
