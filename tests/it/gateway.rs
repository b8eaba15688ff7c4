//! The JSON gateway, tested with `curl` and mostly compared with etcd. Start with `script`, which covers every route.

mod aborted_requests;
mod access;
mod bad_input;
mod curl;
mod limits;
mod script;
mod streams;
mod websocket;

use kvorum_tests::{
    process::{Server, ServerOptions, TestDir, start_etcd},
    reference,
};

use crate::support::compare::ServerKind;
use curl::Curl;

/// A fresh kvorum or etcd.
struct TestServer {
    server_kind: ServerKind,
    server: Server,
    _dir: TestDir,
}

impl TestServer {
    fn kvorum(name: &str, flags: &[&str]) -> Self {
        let dir = TestDir::new(name);
        let options = flags
            .iter()
            .fold(ServerOptions::new(&dir), |options, flag| {
                options.flag(*flag)
            });

        Self {
            server_kind: ServerKind::Kvorum,
            server: options.start(),
            _dir: dir,
        }
    }

    /// Starts an etcd. Returns `None`, after reporting a skip, if it is not built.
    fn etcd(name: &str, flags: &[&str]) -> Option<Self> {
        let dir = TestDir::new(name);
        let flags = [&["--unsafe-no-fsync"], flags].concat();
        let server = start_etcd(&reference::etcd()?, &dir, &flags);
        Some(Self {
            server_kind: ServerKind::Etcd,
            server,
            _dir: dir,
        })
    }

    /// Starts a kvorum and an etcd.
    fn both(name: &str, flags: &[&str]) -> Vec<Self> {
        let etcd = Self::etcd(name, flags);
        let ours = Self::kvorum(name, flags);
        std::iter::once(ours).chain(etcd).collect()
    }

    fn post(&self, path: &str, body: &str) -> curl::Response {
        Curl::post(&self.server, path, body)
    }
}
