//! How values are shown, compared and written to files.
//!
//! Start reading at [`views`].

pub mod difference;
pub mod file_line;
pub mod masking;
mod structured;
pub mod views;
