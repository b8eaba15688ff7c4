//! Chart components. Their geometry is computed in `kvorum_ui_logic::charts`.

mod chart;
mod heatmap_chart;
mod history_charts;
mod leadership_bar;
mod range_controls;
mod slowness_notice;

pub(crate) use chart::{Chart, TimeAxis};
pub(crate) use heatmap_chart::HeatmapChart;
pub(crate) use history_charts::{HistoryCharts, leader_marks};
pub(crate) use leadership_bar::{FormerLeadershipBar, LeaderTerms, LeadershipBar};
pub(crate) use range_controls::{MemberTabs, RangeNotice, SpanTabs, ZoomNotice};
pub(crate) use slowness_notice::SlownessNotice;
