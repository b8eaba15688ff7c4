//! Users page: users, roles, permissions, and an access check.

pub mod access;
pub mod changes;
pub mod forms;
pub mod new_user;
pub mod passwords;
pub mod roles;
pub mod tables;
pub mod url;
