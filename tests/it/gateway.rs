//! JSON gateway, tested with `curl`: every route, compared with a real etcd.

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

/// A server of either kind, fresh.
struct Asked {
    side: ServerKind,
    server: Server,
    _dir: TestDir,
}

impl Asked {
    fn kvorum(name: &str, flags: &[&str]) -> Self {
        let dir = TestDir::new(name);
        let options = flags
            .iter()
            .fold(ServerOptions::new(&dir), |options, flag| {
                options.flag(*flag)
            });

        Self {
            side: ServerKind::Kvorum,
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
            side: ServerKind::Etcd,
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

    fn post(&self, path: &str, body: &str) -> curl::Answer {
        Curl::post(&self.server, path, body)
    }
}
