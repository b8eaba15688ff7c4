//! Health checks: one list for the console, `kvorum status`, `/metrics` and notifications.

pub(crate) mod results;
