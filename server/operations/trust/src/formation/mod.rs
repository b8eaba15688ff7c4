//! Carries out the decisions of [`kvorum_core::formation`]: `waiting_host` and `old_files` on a host without a member, and `join_server`,
//! `absent_host`, `split_brain`, `lone_restore` and `former_members` on a member.

mod absent_host;
mod former_members;
mod host_queries;
mod join_server;
mod lone_restore;
mod old_files;
mod own_state;
mod split_brain;
mod waiting_host;

pub(crate) use former_members::{FormerMembersWatch, respond_to_rival};
pub(crate) use join_server::respond;
pub use old_files::{OldFiles, reinstate};
pub use own_state::FORMER_CLUSTER_RECORD;
pub(crate) use own_state::OwnState;
pub(crate) use split_brain::SplitBrainWatch;
pub use waiting_host::{FormationProgress, WaitingHost};
