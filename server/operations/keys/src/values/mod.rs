//! How values are shown, compared and written to files.
//!
//! Start reading at [`views`].

pub mod difference;
pub mod masking;
pub(crate) mod structured;
pub mod views;
