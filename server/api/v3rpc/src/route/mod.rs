//! Routing of RPCs. [`table`] has one entry per RPC, with its handler and access rule.
//!
//! Unknown paths fail with `Unimplemented`, as gRPC requires.

mod table;

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use http::Uri;
use kvorum_core::Error;
use kvorum_proto::{METHODS, Method};
use kvorum_telemetry::history::RequestCounters;
use table::RPCS;

use crate::access::rule::AccessRule;
use crate::error::Status;
use crate::metrics::{MethodMetrics, ServerMetrics};

/// Kind of an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rpc {
    /// One request, one response.
    Unary(Unary),
    /// A stream of responses.
    Stream(Stream),
}

/// Unary RPCs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unary {
    Range,
    Put,
    DeleteRange,
    Txn,
    Compact,
    /// A method of [`crate::services::dispatch`].
    Service,
    /// A method of [`crate::services::dispatch`] that learners serve, too.
    Status,
    /// A method of [`crate::services::dispatch`] that waits indefinitely for other clients.
    Blocking,
}

impl Unary {
    /// Returns `true` for the calls of the KV service.
    pub(crate) const fn is_kv(self) -> bool {
        !matches!(self, Self::Service | Self::Status | Self::Blocking)
    }

    /// Returns `true` if the call waits indefinitely for other clients.
    pub(crate) const fn is_blocking(self) -> bool {
        matches!(self, Self::Blocking)
    }
}

/// RPCs with a response stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    Range,
    Watch,
    LeaseKeepAlive,
    Observe,
    HealthWatch,
    Snapshot,
}

/// Resolved RPC with its per-thread metrics.
pub(crate) struct Route {
    pub(crate) rpc: Rpc,
    pub(crate) rule: AccessRule,
    pub(crate) service: &'static str,
    pub(crate) name: &'static str,
    /// Path of the RPC.
    pub(crate) uri: Uri,
    pub(crate) metrics: Rc<MethodMetrics>,
}

impl Route {
    /// Returns `false` for the RPCs of applications: keys, watches, leases, locks and elections.
    pub(crate) fn is_administration(&self) -> bool {
        !table::APPLICATION_SERVICES.contains(&self.service)
    }

    /// Returns `true` for the RPCs of gRPC's health service.
    pub(crate) fn is_health_service(&self) -> bool {
        self.service == table::HEALTH
    }

    /// Converts an authentication error. The lock and election services drop its code, because etcd implements them
    /// with an internal client that does so.
    pub(crate) fn error_status(&self, error: Error) -> Status {
        match self.service {
            table::LOCK | table::ELECTION => Status::without_code(error),
            _ => error.into(),
        }
    }
}

/// All RPCs by path.
pub(crate) struct Routes(HashMap<String, Rc<Route>>);

impl Routes {
    /// Resolves the table, with the counters of each RPC.
    pub(crate) fn new(metrics: &ServerMetrics, history: &Arc<RequestCounters>) -> Self {
        let routes = METHODS
            .iter()
            .filter_map(|method| route(metrics, history, method));
        Self(routes.collect())
    }

    /// Returns the RPC at `path`.
    pub(crate) fn find(&self, path: &str) -> Result<&Rc<Route>, Status> {
        self.0.get(path).ok_or_else(|| unknown(path))
    }
}

/// Returns the RPC for a path of the JSON gateway.
pub(crate) fn find_by_json_path(path: &str) -> Option<&'static Method> {
    let entry = RPCS
        .iter()
        .find(|entry| entry.json_path == path && !path.is_empty())?;
    METHODS.iter().find(|method| entry.is_for(method))
}

/// Returns the path of an RPC in the JSON gateway, if it has one.
#[must_use]
pub fn json_path(method: &Method) -> Option<&'static str> {
    let entry = RPCS.iter().find(|entry| entry.is_for(method))?;
    Some(entry.json_path).filter(|path| !path.is_empty())
}

fn route(
    metrics: &ServerMetrics,
    history: &Arc<RequestCounters>,
    method: &Method,
) -> Option<(String, Rc<Route>)> {
    let entry = RPCS.iter().find(|entry| entry.is_for(method))?;
    let route = Route {
        rpc: entry.rpc,
        rule: entry.rule,
        service: method.service,
        name: method.name,
        uri: method.path().try_into().ok()?,
        metrics: Rc::new(MethodMetrics::new(metrics, method, history)),
    };
    Some((method.path(), Rc::new(route)))
}

/// Returns the error for an unknown path, with grpc-go's texts.
fn unknown(path: &str) -> Status {
    let Some((service, method)) = path
        .strip_prefix('/')
        .and_then(|path| path.rsplit_once('/'))
    else {
        return Status::unimplemented(format!("malformed method name: {path:?}"));
    };
    if METHODS.iter().any(|known| known.service == service) {
        return Status::unimplemented(format!("unknown method {method} for service {service}"));
    }

    Status::unimplemented(format!("unknown service {service}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes() -> Routes {
        let metrics = crate::metrics::ServerMetrics::new(&prometheus::Registry::new(), false);
        Routes::new(&metrics, &Arc::default())
    }

    #[test]
    fn every_rpc_has_one_entry() {
        let mut entries: Vec<_> = RPCS
            .iter()
            .map(|entry| (entry.service, entry.name))
            .collect();
        let mut methods: Vec<_> = METHODS
            .iter()
            .map(|method| (method.service, method.name))
            .collect();
        entries.sort_unstable();
        methods.sort_unstable();
        assert_eq!(entries, methods);
        assert_eq!(routes().0.len(), METHODS.len());
    }

    #[test]
    fn entries_match_streaming_flags() {
        for entry in RPCS {
            let table::Entry {
                name,
                json_path: path,
                rpc,
                ..
            } = entry;
            let method = METHODS
                .iter()
                .find(|method| entry.is_for(method))
                .expect("compared above");
            assert!(
                path.is_empty()
                    || find_by_json_path(path).is_some_and(|method| method.name == *name)
            );
            let streams = method.client_streaming || method.server_streaming;
            match rpc {
                Rpc::Unary(_) => assert!(!streams, "{name}"),
                Rpc::Stream(_) => assert!(streams, "{name}"),
            }
        }
    }

    #[test]
    fn reports_unknown_paths() {
        let routes = routes();
        let text = |path| match routes.find(path) {
            Ok(_) => "found".to_owned(),
            Err(status) => status.message.into_owned(),
        };
        assert_eq!(text("/etcdserverpb.KV/Range"), "found");
        assert_eq!(
            text("/etcdserverpb.KV/RangeStreams"),
            "unknown method RangeStreams for service etcdserverpb.KV"
        );
        assert_eq!(text("/no.Such/Thing"), "unknown service no.Such");
        assert_eq!(text("Range"), "malformed method name: \"Range\"");
        assert_eq!(text("/"), "malformed method name: \"/\"");
    }

    /// If the access rule were looked up by one spelling of a path and the handler by another, the rule could be
    /// bypassed. Here both come from the same entry.
    #[test]
    fn cve_2026_33186_rejects_noncanonical_paths() {
        let routes = routes();
        for method in METHODS {
            let path = method.path();
            assert!(routes.find(&path).is_ok());
            for variant in [path[1..].to_owned(), format!("/{path}"), format!("{path}/")] {
                assert!(routes.find(&variant).is_err(), "{variant}");
            }
        }
    }
}
