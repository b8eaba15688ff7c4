//! Client-facing listeners: etcd's gRPC services, its HTTP endpoints and the admin API on one port, and the console on another.
//!
//! Start reading at [`ClientServer::start`], which runs one I/O thread per [`kvorum_member::MemberHandle`]. HTTP is
//! served by hyper. A call is decoded, passed to the `MemberHandle` and responded to within the task of its connection,
//! and each poll of a connection ends in one write. [`serve_router`] serves the console's connections with the same
//! limits.
//!
//! The member validates requests; this crate only translates them. `error` maps errors to gRPC codes and etcd's texts,
//! and `route` has the table of RPCs. A request passes from `listener` through `gateway`, if it is JSON, to `call` and then
//! `services`; imports point in the same direction.

mod access;
mod call;
mod connection;
mod context;
mod error;
pub mod fuzz;
pub mod gateway;
mod generated;
mod grpc;
mod http;
mod limits;
mod listener;
mod log_limit;
mod message_codec;
mod metrics;
mod options;
mod route;
mod server;
mod services;
mod shutdown;

pub use kvorum_core::etcd_version::{CLUSTER_VERSION, SERVER_VERSION, STORAGE_VERSION};

pub use crate::{
    error::{Code, Status},
    options::{
        Access, AccountFuture, AccountRules, AdminApi, Listener, ListenerScope, ListenerTls,
        SAME_ORIGIN, ServerOptions,
    },
    server::{ClientServer, serve_router},
};
