//! `cargo xtask chaos`: faults and an operator's actions on real processes under load.
//!
//! A run consists of rounds, each on a new cluster. A round repeats one episode:
//!
//! 1. Start the [`load`].
//! 2. Perform a few `actions` whose preconditions hold in the `model`. Their faults add up. After each, run the
//!    `checks` of progress and status.
//! 3. End the faults, and let the `operator` follow the advice of stopped members until the cluster is healthy.
//! 4. Stop the load, and [check its history](history_check).
//!
//! To add an action, add a row to the table in `actions`. The cluster tests use the load and the history check too.
//!
//! With `--statements`, it runs the scenarios of [`statements`] instead.
#![allow(clippy::print_stdout, reason = "tests print what they have measured")]

mod actions;
mod boxes;
mod checks;
mod elections;
mod files;
pub mod history_check;
mod invariant;
pub mod load;
mod model;
mod operator;
mod outages;
pub mod run;
mod site;
pub mod statements;
mod summary;
