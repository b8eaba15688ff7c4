//! Route table, and the checks in front of it. Start reading at [`table`].

pub(crate) mod access;
pub(crate) mod administrator_guard;
pub(crate) mod browser_guard;
mod docs;
mod handler;
mod openapi;
pub(crate) mod rule;
mod static_files;
pub(crate) mod table;
