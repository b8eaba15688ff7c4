//! etcdctl-compatible commands, and the connections that all kvorum commands use.
//!
//! Commands, options, output and exit codes match etcdctl 3.6. `assets/manual/clients.md` lists the differences, and
//! `tests/it/etcdctl` compares the two. Start reading at `commands::dispatch`; `session` connects to the members, and
//! `output` formats responses.

// First, so that its macro is in scope in the other modules.
#[macro_use]
mod stderr;

mod client;
mod cobra;
mod commands;
mod failure;
mod feed;
mod flags;
mod guard;
mod output;
mod session;
mod signals;
mod tips;
mod unary;

/// Generated gRPC clients.
#[allow(unreachable_pub, clippy::all, reason = "generated code")]
mod generated {
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    pub(crate) mod healthpb {
        tonic::include_proto!("grpc.health.v1");
    }
    pub mod v3electionpb {
        tonic::include_proto!("v3electionpb");
    }
    pub mod v3lockpb {
        tonic::include_proto!("v3lockpb");
    }
}

pub use client::endpoint::Endpoint;
pub use client::error::{CallError, ConnectError, TlsConfigError};
pub use client::http::{HttpBody, HttpConnection};
pub use cobra::{like_cobra, subcommands_first};
pub use commands::dispatch::{command, run};
pub use commands::endpoints::print_status;
pub use commands::maintenance::SnapshotExtension;
pub use commands::snapshot::{check_output_file, save_snapshot};
pub use failure::Failure;
pub use feed::{Feed, FeedUpdate, follow_prefix};
pub use flags::EndpointOptions;
pub use output::go_text::format_bytes;
pub use output::table::format_table;
pub use session::{
    Client, Credentials, EtcdctlTarget, FindEndpoints, Resolver, credentials, split_login,
};
pub use signals::{Signals, exit_on_signal_as_pid_1, leave_signals_to_handlers};
pub use stderr::{print_to_stderr, without_secrets};
pub use tips::with_tip;
pub use unary::{RpcResult, call};
