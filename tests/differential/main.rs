//! Differential test against a real etcd: sends generated scenarios of valid and invalid requests to both servers over
//! gRPC and compares the responses field by field.
//!
//! Start at `suite.rs`. `scenario.rs` generates the steps and `runner.rs` executes them. The reference is the etcd
//! version in `tests/etcd/go.mod`. Known differences are listed with their reasons in `allowed_*differences.rs`, and
//! nondeterministic fields are handled in `normalize.rs`. Any other difference fails the run and is reported with a
//! minimized scenario.
//!
//! `KVORUM_TEST_DIFF_HASH=1` compares the store hashes after every step, to find where they diverge.
#![allow(clippy::print_stdout, reason = "the report is the test's output")]

mod allowed_differences;
mod allowed_protocol_differences;
mod allowed_watch_differences;
mod keep_alive_streams;
mod messages;
mod minimize;
mod mutated_requests;
mod normalize;
mod protocol_errors;
mod runner;
mod scenario;
mod server_pair;
mod step;
mod suite;
mod unstable_sort;
mod watch_steps;
mod watch_streams;
mod wire;
