//! Support code shared by the test suites.
//!
//! Tests that run real servers start at [`process`], find etcd with [`mod@reference`], poll with [`until`] and report
//! missing tools with [`skip`].

pub mod network;
pub mod process;
pub mod proxy;
pub mod reference;
pub mod rng;
pub mod rpc;
pub mod skip;
pub mod until;
