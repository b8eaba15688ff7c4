//! The harness for tests that run real processes.
//!
//! - [`member::Member`] is one kvorum or etcd: its files, ports, flags, process and clients. Start there.
//! - [`cluster::Cluster`] is several of them, optionally with [`proxy`] faults on their links.
//! - [`network`] provides hosts with their own addresses, and [`cli`] runs commands on them.
//! - [`rpc`], [`tls`] and [`http`] are the clients, [`browser`] runs scripts in Chromium, and [`s3_server`] is a backup target.
//! - Tests poll with [`until`], find etcd with [`mod@reference`], and report missing tools with [`skip`].
//! - [`access`] checks denials, and [`admission`] shares the host with other tests.
//! - [`kvorum_test_support`] has the size and the seed of a run.
//!
//! Functions panic where a test could not continue. A failed test keeps its directory and prints the end of each log.
//!
//! ```no_run
//! use kvorum_tests::{cluster::Cluster, process::TestDir};
//!
//! let dir = TestDir::new("example");
//! let mut cluster = Cluster::with_ca(&dir, 3, &["--log-level=debug"]);
//! cluster.members[0].run_ok(&["put", "k", "v"]);
//!
//! cluster.kill(2);
//! cluster.restart(2);
//! assert_eq!(cluster.members[2].run_ok(&["get", "k"]), "k\nv\n");
//! ```

pub mod access;
pub mod admission;
pub mod backup;
pub mod browser;
pub mod cgroup;
pub mod cleanup;
pub mod cli;
pub mod cluster;
pub mod golden;
pub mod http;
pub mod member;
pub mod network;
pub mod process;
pub mod proxy;
pub mod reference;
pub mod requests;
pub mod rpc;
pub mod s3_server;
pub mod skip;
pub mod tls;
pub mod until;
