//! Chart data and geometry. The rendering is in `components::charts`.
//!
//! Start reading at [`history`].

pub(crate) mod chart_span;
pub(crate) mod heatmap;
pub(crate) mod history;
pub(crate) mod leadership;
pub(crate) mod lines;
pub(crate) mod plot;
pub(crate) mod time_axis;
