//! Access page: everyone who can get in, roles, permissions, and an access check.

pub mod access;
mod attempts;
pub mod changes;
pub mod everyone;
pub mod forms;
pub mod new_user;
pub mod passwords;
pub mod prefixes;
pub mod roles;
pub mod tables;
pub mod url;
