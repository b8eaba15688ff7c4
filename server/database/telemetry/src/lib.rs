//! What a member measures and remembers about itself and its clients. No request depends on any of it.
//!
//! The member owns one [`Telemetry`] and reports to it. This crate knows nothing of the member, so its tests need none.
//!
//! | Folder | Content |
//! |---|---|
//! | [`metrics`] | Prometheus metrics |
//! | [`history`] | the console's two weeks of metrics, the leader changes, and the outages |
//! | [`clients`] | bounded tables about clients: instances, traffic, slow requests, deletions, lease renewals |

pub mod clients;
pub mod history;
mod local_checks;
pub mod member_names;
mod member_status;
pub mod metrics;
mod telemetry;

pub use clients::ClientOrigin;
pub use local_checks::{Condition, LocalChecks};
pub use member_status::MemberStatus;
pub use telemetry::Telemetry;
