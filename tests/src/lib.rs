//! Support code shared by the test suites.
//!
//! Tests that run real servers start at [`process`], find etcd with [`mod@reference`], poll with [`until`] and report
//! missing tools with [`skip`].

pub mod process;
pub mod reference;
pub mod skip;
pub mod until;
