//! Logic of the individual pages, with one module per page.

pub mod backups;
pub mod certificates;
pub mod events;
pub mod keys;
pub mod leases;
pub mod logs;
pub mod members;
pub mod metrics;
pub mod overview;
pub mod settings;
pub mod setup;
pub mod storage;
pub mod users;
pub mod watches;
