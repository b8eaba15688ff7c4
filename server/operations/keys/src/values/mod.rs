//! How values are shown, compared and written to files.

pub mod difference;
pub mod masking;
pub(crate) mod structured;

/// Value size limit in listings and search results, in bytes.
pub const PREVIEW_BYTES: usize = 120;
/// Number of leading bytes of a value that a listing reads. Enough to identify a Kubernetes object.
pub const HEAD_BYTES: usize = 768;
