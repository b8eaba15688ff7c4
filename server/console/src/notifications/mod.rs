//! Notifications: connects the decisions and deliveries of `kvorum_notify` to a member. Start reading at `service`.

mod context;
pub(crate) mod handlers;
mod local_file;
pub(crate) mod service;
pub(crate) mod shared;
