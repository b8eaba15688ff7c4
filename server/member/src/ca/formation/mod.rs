//! Carries out the decisions of [`kvorum_core::formation`]: `waiting_host` on a host without data, and `admission` on a
//! member.

mod admission;
mod waiting_host;

pub(super) use admission::respond;
pub use waiting_host::{FormationProgress, WaitingHost};
