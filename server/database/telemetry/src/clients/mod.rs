//! Tables about a member's clients. Each is in memory only, and bounded, because clients decide what enters it.

pub(crate) mod deletions;
pub(crate) mod denials;
mod key_uses;
mod origin;
pub(crate) mod renewals;
pub(crate) mod slow_requests;
mod traffic;

pub use deletions::{DeletingClient, Deletion, DeletionSeries};
pub use denials::{Denials, DeniedRequest};
pub use key_uses::{KeyConnections, KeyUses};
pub use origin::ClientOrigin;
pub use renewals::{RecentRenewals, Renewal};
pub use slow_requests::{CompletedRequest, SLOW_REQUEST};
pub use traffic::{Traffic, TrafficRecorder, TrafficSample};
