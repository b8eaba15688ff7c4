//! When the cluster was down, and when each host was.
//!
//! No member sees every outage: after a power failure none was running, and one that is cut off sees an outage that the
//! others do not have. So each member records a [`Pause`] from the last moment at which it saw the cluster work until the
//! next election. That is an upper bound, and the shortest pause before an election is the cluster's. Pauses are matched
//! by the term of that election, so the members' clocks need not agree.
//!
//! A cluster can also look healthy and commit nothing. `stalls` measures that from the writes of its clients.
//!
//! Start reading at `tracker`, which turns a member's observations into its `journal`. `merge` combines the members'
//! records. All of them get the time as an argument, and the journal changes only when something happens.

mod journal;
mod merge;
mod observation;
mod record;
mod stalls;
#[cfg(test)]
mod tests;
mod tracker;

pub(super) use journal::JOURNAL_SLOTS;
pub use merge::{lasting_pauses, merge_availability, merge_pauses};
pub(super) use observation::Election;
pub use observation::{ClusterView, HostView, Moment, WriteCounts};
pub use record::{AvailabilityRecord, Pause};
pub(super) use tracker::{PreviousRun, Tracker};
