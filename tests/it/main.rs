//! Process tests: the kvorum binary on loopback with real clients, often compared with a real etcd.
//!
//! There is one module per feature. The library `kvorum_tests` runs the members and has their clients, and `support`
//! compares kvorum with etcd. For a small example, start with `bad_input`.
#![allow(clippy::print_stdout, reason = "tests print what they have measured")]

mod arbiter;
mod auth;
mod bad_input;
mod broken_secrets;
mod browser;
mod ca;
mod client_libraries;
mod cluster;
mod console;
mod damaged_files;
mod etcdctl;
mod frozen;
mod gateway;
mod hash;
mod hosts;
mod keys;
mod limits;
mod log;
mod manual;
mod metrics;
mod offline;
mod packaged;
mod remote_admin;
mod replace_etcd;
mod slow_links;
mod snapshot;
mod start;
mod storage;
mod support;
mod terminal;
mod traces;
mod unattended;
mod upgrade;
mod watch_fanout;
mod workflows;
