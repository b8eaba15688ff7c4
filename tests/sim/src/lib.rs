//! Deterministic simulator in the style of FoundationDB and TigerBeetle. It runs whole clusters with the real state
//! machine and storage in one thread and in virtual time. The same seed always produces the same run.
//!
//! Start at `run`, which executes one seed: `config` derives its configuration and `simulation` runs its event loop.
//!
//! - `member`: a simulated member, with its threads, disks and clock
//! - `client`: the workload
//! - `fault`: fault injection and operator actions
//! - `check`: Raft's invariants at every step, and the client history at the end
//! - `formation`: a separate, smaller simulation of hosts that form a cluster from one list

mod check;
mod client;
mod config;
mod fault;
mod formation;
mod member;
mod mutant;
mod net;
mod panics;
mod queue;
mod report;
mod run;
mod simulation;
mod trace;

pub use check::Violation;
pub use config::{Profile, SimRequest};
pub use mutant::Mutant;
pub use panics::on_double_panic;
pub use report::RunStats;
pub use run::{SimResult, run};
