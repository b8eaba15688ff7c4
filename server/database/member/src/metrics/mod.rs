//! Prometheus metrics, and the metrics history of the console.
//!
//! Start reading at [`instruments`], which defines the metrics; [`recorder`] keeps their history.

pub(crate) mod apply;
pub(crate) mod collector;
pub(crate) mod commit_timeline;
pub(crate) mod instruments;
pub(crate) mod latency;
pub(crate) mod recorder;
pub(crate) mod requests;
pub(crate) mod sampler;
pub(crate) mod scrape;
