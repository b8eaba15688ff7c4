//! Settings page: its tables and forms.

pub mod cluster;
pub mod edit;
pub mod effective;
