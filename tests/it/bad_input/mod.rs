//! Invalid gRPC requests, one module per service. They must be rejected with etcd's code and message, without side
//! effects.
//!
//! Each check also runs against a real etcd, so the expectations are etcd's.

mod kv;
mod lease;
mod transport;
mod txn;
mod watch;
