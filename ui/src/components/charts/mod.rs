//! Chart components. Their geometry is computed in `crate::charts`.

mod chart;
mod heatmap_chart;
mod history_charts;
mod range_controls;

pub(crate) use chart::Chart;
pub(crate) use heatmap_chart::HeatmapChart;
pub(crate) use history_charts::HistoryCharts;
pub(crate) use range_controls::{MemberTabs, RangeNotice, SpanTabs};
