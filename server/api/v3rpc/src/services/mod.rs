//! etcd's gRPC services and the cluster CA service. They translate requests into calls on the member.
//!
//! Start reading at [`kv`]; [`dispatch`] lists the services that tonic serves.

pub(crate) mod audit;
mod auth;
pub(crate) mod caller;
pub(crate) mod cluster;
pub(crate) mod detached_tasks;
pub(crate) mod dispatch;
pub(crate) mod health;
pub(crate) mod internal_client;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod lock_queue;
pub(crate) mod maintenance;
pub(crate) mod range_stream;
pub(crate) mod reflection;
pub(crate) mod service_context;
pub(crate) mod snapshot;
pub(crate) mod watch;
