//! Prometheus metrics. Start reading at [`MemberMetrics`], which has those that are counted as things happen. Gauges that
//! are read from the member's state at each scrape are in `collector`.

mod apply;
pub(crate) mod collector;
pub(crate) mod commit_timeline;
pub mod families;
mod instruments;
pub(crate) mod latency;

pub use collector::{MetricsSnapshot, WatchCounts};
pub use commit_timeline::{CommitTimeline, ReplicaPass};
pub use instruments::MemberMetrics;
