//! Components shared by the pages: forms, dialogs, tables and charts.
//!
//! Start reading at `tables` and `dialogs`, on which most administration pages are built.

mod author;
mod breadcrumbs;
mod charts;
mod code_block;
mod copy_button;
mod dialogs;
mod diff;
mod filter_box;
mod form;
mod icon;
mod link_tabs;
mod menu;
mod page_alert;
mod page_header;
mod placeholders;
mod polled_view;
mod relative_time;
mod status_text;
mod tables;
mod tile;
mod timestamp;
mod usage_bar;

pub(crate) use author::author_badge;
pub(crate) use breadcrumbs::Breadcrumbs;
pub(crate) use charts::{
    Chart, FormerLeadershipBar, HeatmapChart, HistoryCharts, LeaderTerms, LeadershipBar,
    MemberTabs, RangeNotice, SlownessNotice, SpanTabs, TimeAxis, ZoomNotice, leader_marks,
};
pub(crate) use code_block::{CodeBlock, with_code};
pub(crate) use copy_button::CopyButton;
pub(crate) use dialogs::{ConfirmContext, ConfirmDialog, Dialog, result_view};
pub(crate) use diff::Diff;
pub(crate) use filter_box::FilterBox;
pub(crate) use form::{Field, FormError, SubmitButton};
pub(crate) use icon::{Icon, Logo};
pub(crate) use link_tabs::{LinkTab, LinkTabs, QueryTabs, fixed_options};
pub(crate) use menu::Menu;
pub(crate) use page_header::{PageHeader, PrimaryLink};
pub(crate) use placeholders::{CommandLine, EmptyView, ErrorView, Skeleton};
pub(crate) use polled_view::{Loaded, MissingMembers, PolledView};
pub(crate) use relative_time::RelativeTime;
pub(crate) use status_text::status_text;
pub(crate) use tables::{DataTables, table_card};
pub(crate) use tile::{Tile, scaled_sparkline, sparkline};
pub(crate) use timestamp::Timestamp;
pub(crate) use usage_bar::UsageBar;
