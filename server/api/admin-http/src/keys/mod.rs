//! Key browser: listing, search, writes, the list of changes, plans, and export.
//!
//! Start reading at [`reads`].

pub(crate) mod bulk;
pub(crate) mod changes;
pub(crate) mod deletions;
pub(crate) mod export;
mod file_line;
pub(crate) mod json_views;
pub(crate) mod masking;
pub(crate) mod plan;
pub(crate) mod reads;
pub(crate) mod revisions;
pub(crate) mod search;
pub(crate) mod value_text;
pub(crate) mod writes;
