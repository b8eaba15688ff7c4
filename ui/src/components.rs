//! Components shared by the pages: layout, forms, dialogs, tables and charts.
//!
//! Start reading at `data_tables` and `confirm`, on which most administration pages are built.

mod breadcrumbs;
mod change_form;
mod chart;
mod command_palette;
mod confirm;
mod copy_button;
mod data_tables;
mod diff;
mod filter_box;
mod form;
mod heatmap_chart;
mod history_charts;
mod icon;
mod link_tabs;
mod nav;
mod placeholders;
mod polled_view;
mod relative_time;
mod shortcut_dialog;
mod signed_out_layout;
mod timestamp;
mod top_bar;
mod usage_bar;

pub(crate) use breadcrumbs::Breadcrumbs;
pub(crate) use change_form::{ChangeForm, FieldKind, FormField};
pub(crate) use chart::Chart;
pub(crate) use command_palette::CommandPalette;
pub(crate) use confirm::{ChangeFuture, ConfirmContext, ConfirmDialog, Confirmation};
pub(crate) use copy_button::CopyButton;
pub(crate) use data_tables::{Cell, DataTable, DataTables, TableRow, TablesFuture};
pub(crate) use diff::Diff;
pub(crate) use filter_box::FilterBox;
pub(crate) use form::{Field, FormError, SubmitButton, sentence};
pub(crate) use heatmap_chart::HeatmapChart;
pub(crate) use history_charts::{HistoryCharts, SpanTabs};
pub(crate) use icon::{Icon, IconName, Logo};
pub(crate) use link_tabs::{LinkTab, LinkTabs};
pub(crate) use nav::Nav;
pub(crate) use placeholders::{CommandLine, EmptyView, ErrorView, Skeleton};
pub(crate) use polled_view::{MissingMembers, PolledView};
pub(crate) use relative_time::RelativeTime;
pub(crate) use shortcut_dialog::{ShortcutDialog, Shortcuts};
pub(crate) use signed_out_layout::SignedOutLayout;
pub(crate) use timestamp::Timestamp;
pub(crate) use top_bar::{ThemeSwitch, TopBar};
pub(crate) use usage_bar::UsageBar;
