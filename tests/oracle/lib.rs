//! Test oracle: a model of etcd, a request generator, and checkers for histories and watches.
//!
//! - [`model`] is the executable specification of etcd's API. Start here.
//! - [`generate`] produces random scenarios from a seed.
//! - [`history`] and [`linearizable`] check the responses of concurrent clients, with and without the log.
//! - [`watch_guarantees`] checks the responses of watchers.
//! - [`under_test`] runs the generated operations on kvorum's core, for comparison with the model.
//!
//! The model shares no logic with the server. It is written for readability rather than speed, so that it is easy to
//! trust when the two disagree.

pub mod generate;
pub mod history;
pub mod linearizable;
pub mod model;
pub mod under_test;
pub mod watch_guarantees;
