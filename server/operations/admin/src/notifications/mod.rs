//! Notifications: connects the decisions and deliveries of `kvorum_notify` to a member. Start reading at [`run`].

mod channels;
mod context;
mod heartbeat;
mod local_file;
mod outages;
mod service;

pub(crate) use channels::health_checks;
pub use channels::{list, remove, save, test, test_draft};
pub use heartbeat::HealthPings;
pub use service::run;
