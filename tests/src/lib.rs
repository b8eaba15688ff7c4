//! Support code shared by the test suites.
//!
//! Tests that run real servers start at [`process`], find etcd with [`mod@reference`], poll with [`until`] and report
//! missing tools with [`skip`]. [`harness`] contains the model of etcd's API and the checkers.

#[path = "../harness/mod.rs"]
pub mod harness;
pub mod process;
pub mod reference;
pub mod skip;
pub mod until;
