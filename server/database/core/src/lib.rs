//! Deterministic core of a kvorum member.
//!
//! The code is synchronous and has no side effects: time and random seeds are passed in, and everything to be done
//! outside (append to the log, send messages, respond to clients) is returned as data. The same code runs in
//! production threads and in the simulator.
//!
//! Start reading at [`replica`], which connects the Raft node ([`raft_node`]) to the [`state_machine`]. The state
//! machine applies commands to the key-value store ([`mvcc`]), [`lease`]s, [`auth`], [`membership`], [`ca`] and
//! [`console`] tables. [`watch`] delivers the resulting events, and [`backend`] is the interface to the state store.

// `clippy.toml` lists what would break that. No module may allow it.
#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod administrators;
pub mod alarm;
pub mod auth;
pub mod backend;
pub mod buffers;
pub mod ca;
mod ca_error;
pub mod cluster_time;
pub mod command_result;
pub mod compactor;
pub mod console;
mod console_error;
pub mod declared_users;
pub mod error;
pub mod etcd_version;
pub mod feature_level;
mod fingerprint;
pub mod formation;
pub mod lease;
pub mod lockout;
pub mod membership;
pub mod mutants;
pub mod mvcc;
mod proposal_dedup;
pub mod raft_log;
pub mod raft_node;
pub mod replica;
pub mod requester;
pub mod sections;
pub mod start_decision;
pub mod state_machine;
pub mod types;
pub mod watch;

pub use error::Error;
pub use state_machine::{ApplyContext, ApplyResult, StateMachine, StateMachineOptions};
pub use types::{ClusterId, Index, LeaseId, MemberId, RequestId, Revision, Term, WatchId};
