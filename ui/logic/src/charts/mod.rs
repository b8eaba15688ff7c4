//! Chart data and geometry. The rendering is in the console's `components::charts`.
//!
//! Start reading at [`history`].

pub mod chart_span;
pub mod heatmap;
pub mod history;
mod intervals;
pub mod leadership;
pub mod lines;
pub mod outages;
pub mod plot;
pub mod time_axis;
