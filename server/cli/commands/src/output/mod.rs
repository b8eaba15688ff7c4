//! Output formatting shared by several commands.

pub(crate) mod confirm;
pub(crate) mod escape;
pub(crate) mod file;
pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod snapshot_format;
pub(crate) mod table;
pub(crate) mod terminal;
pub(crate) mod time;
