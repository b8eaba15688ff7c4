//! Shared helpers: a gRPC client (`rpc`, start there), comparison with etcd, polling, random numbers and network
//! namespaces.

pub(crate) mod compare;
pub(crate) mod network;
pub(crate) mod rng;
pub(crate) mod rpc;
pub(crate) mod until;
