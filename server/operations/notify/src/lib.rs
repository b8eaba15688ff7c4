//! Notifications about health checks: when to send them, and delivery by webhook and email.
//!
//! Start reading at [`Notifier`], which makes all decisions and uses no clock, file or socket. [`Channels`] holds the
//! configuration, and [`deliver`] sends one notification to one channel. The console crate connects them to a member.

#![warn(missing_docs)]

mod channels;
mod decision;
mod delivery;
mod status;

pub use channels::{ChannelError, Channels, Target};
pub use decision::{Attempt, EndedOutage, Entry, Ledger, Notifier, Observation, Outcome, Role};
pub use delivery::{DeliveryError, Heartbeat, Origin, deliver};
pub use status::{channel_statuses, delivery_checks};
