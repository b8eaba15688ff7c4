//! Tables about a member's clients. Each is in memory only, and bounded, because clients decide what enters it.

pub(crate) mod deletions;
mod denials;
pub mod instances;
mod origin;
pub(crate) mod renewals;
pub(crate) mod slow_requests;
mod traffic;

pub use deletions::{DeletingClient, Deletion, DeletionSeries};
pub use denials::missing_permission;
pub use origin::ClientOrigin;
pub use renewals::{RecentRenewals, Renewal};
pub use slow_requests::{CompletedRequest, SLOW_REQUEST};
pub use traffic::{Amounts, Traffic, TrafficRecorder, TrafficSample};
