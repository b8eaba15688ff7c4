//! Data of the components that the pages share: dialogs, forms, tables, tiles and diffs.

pub mod charts;
pub mod dialogs;
pub mod diff;
pub mod form;
pub mod page_alert;
pub mod tables;
pub mod tile;
