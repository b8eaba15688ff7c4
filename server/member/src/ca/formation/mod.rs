//! Carries out the decisions of [`kvorum_core::formation`]: `waiting_host` on a host without data, and `admission` and
//! `rival` on a member.

mod admission;
mod rival;
mod waiting_host;

pub(super) use admission::respond;
pub(super) use rival::watch_for_rival;
pub use waiting_host::{FormationProgress, WaitingHost};
