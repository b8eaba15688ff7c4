//! Chart components. Their geometry is computed in `crate::charts`.

mod chart;
mod heatmap_chart;
mod history_charts;

pub(crate) use chart::Chart;
pub(crate) use heatmap_chart::HeatmapChart;
pub(crate) use history_charts::{HistoryCharts, SpanTabs};
