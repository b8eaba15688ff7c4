//! etcdctl's commands, one module per group.
//!
//! Start reading at [`dispatch`].

pub(crate) mod check;
pub(crate) mod dispatch;
pub(crate) mod endpoints;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod locks;
pub(crate) mod maintenance;
pub(crate) mod members;
pub(crate) mod mirror;
pub(crate) mod roles;
pub(crate) mod snapshot;
pub(crate) mod txn;
pub(crate) mod users;
pub(crate) mod watch;
