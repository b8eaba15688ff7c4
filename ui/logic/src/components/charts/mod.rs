//! Logic of the chart controls.

pub mod range_controls;
