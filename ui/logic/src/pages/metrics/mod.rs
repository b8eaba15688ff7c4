//! Metrics pages: slow requests.

pub mod slow_requests;
