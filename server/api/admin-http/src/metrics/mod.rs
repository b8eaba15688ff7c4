//! Live status and the metrics history.
//!
//! Start reading at [`overview`].

pub(crate) mod history;
pub(crate) mod overview;
mod peer_copies;
pub(crate) mod timeline;
pub(crate) mod traffic;
