//! Formation of a cluster from identically configured hosts, which share a [`HostList`] and a secret.
//!
//! **Invariant: a cluster is created only at a moment when no declared host has data, or is about to receive any.** So with
//! the same list on all hosts, no sequence of boots, wipes and partitions gives two clusters.
//!
//! Start reading at [`Applicant`], which decides for a host without data. [`plan_admission`] decides for the member that
//! such a host contacts, and [`split_brain_winner`] between two clusters that an administrator has created. [`OldMember`] decides
//! for a host whose files are unusable, and [`LoneRestore`] for a restored cluster that the other hosts have not joined.

mod applicant;
mod host_list;
mod host_state;
mod join_plan;
mod lone_restore;
mod readmission;
mod split_brain;

pub use applicant::{Applicant, Evidence, Step, WaitReason};
pub use host_list::{DeclaredHost, HostList, HostListError};
pub use host_state::HostState;
pub(crate) use join_plan::audit_op;
pub use join_plan::{ADMISSION_ACTOR, plan_admission};
pub use lone_restore::{LoneRestore, later_restore};
pub use readmission::{Disposal, OldMember, ReadmissionCause, SuspectedLoss};
pub use split_brain::{MajorityRejection, is_rival, rejection_by_majority, split_brain_winner};
