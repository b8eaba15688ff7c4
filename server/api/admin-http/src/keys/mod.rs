//! Key browser: listing, search, writes, the list of changes, plans, and export.
//!
//! Start reading at [`reads`].

pub(crate) mod bulk;
pub(crate) mod changes;
pub(crate) mod deletions;
pub(crate) mod export;
pub(crate) mod export_audit;
pub(crate) mod plan;
pub(crate) mod reads;
pub(crate) mod revisions;
pub(crate) mod search;
pub(crate) mod writes;
