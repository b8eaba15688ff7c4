//! When the cluster was down, and when each host was.
//!
//! **The cluster was down while no member saw it work.** No member can tell that alone: after a power failure none was
//! running, and one that is cut off misses a cluster that works. So each only notes its *gaps*, the times in which it did
//! not see the cluster work, and an outage is what the gaps of a majority have in common. A finished outage is recorded once,
//! in the replicated state, and the gaps are then dropped. `server/decisions/outages.md` has the reasons.
//!
//! | File | Content |
//! |---|---|
//! | `observation` | what one second shows |
//! | `tracker`, `journal` | one member's gaps, and how they outlast a restart |
//! | `outages`, `cause` | the rule; start reading here |
//! | `report` | the 14 days that users see |
//!
//! All of them get the time as an argument, and the journal changes only when something happens.

mod cause;
mod journal;
mod observation;
mod outages;
mod record;
mod report;
#[cfg(test)]
mod tests;
mod tracker;
mod witness;

pub(super) use journal::JOURNAL_SLOTS;
pub use observation::{ClusterView, HostView, Moment, WriteCounts};
pub use outages::{Findings, Testimony, find_outages};
pub use record::{AvailabilityRecord, PAUSES_MAX, Pause};
pub use report::merge_availability;
pub(super) use tracker::{PreviousRun, Tracker};
