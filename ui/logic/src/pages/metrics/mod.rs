//! Metrics pages: the summary of the commit latency, and slow requests.

pub mod latency_summary;
pub mod slow_requests;
