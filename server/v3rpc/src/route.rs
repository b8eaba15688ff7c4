//! One row for each RPC of the surface ([`rows`]): what answers it, and who may call it.
//!
//! A path without a row is answered as gRPC demands.

mod rows;

use std::{collections::HashMap, rc::Rc};

use http::Uri;
use kvorum_core::Error;
use kvorum_proto::{METHODS, Method};

use crate::access::rule::AccessRule;
use crate::error::Status;
use crate::metrics::{MethodMetrics, ServerMetrics};
use rows::ROWS;

/// Kind of an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rpc {
    /// One message in, one out.
    Unary(Unary),
    /// A stream of messages out.
    Stream(Stream),
}

/// RPCs with one message each way.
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
    /// A method of [`crate::services::dispatch`] that waits for other callers, for as long as they like.
    Waiting,
}

impl Unary {
    /// Returns `true` for the calls of the KV service.
    pub(crate) const fn is_kv(self) -> bool {
        !matches!(self, Self::Service | Self::Status | Self::Waiting)
    }

    /// Returns `true` if it waits for other callers, for as long as they like.
    pub(crate) const fn waits(self) -> bool {
        matches!(self, Self::Waiting)
    }
}

/// RPCs that answer with a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    RangePieces,
    Watch,
    LeaseKeepAlive,
    Observe,
    HealthWatch,
    Snapshot,
}

impl Route {
    /// Returns `false` for the RPCs of applications: keys, watches, leases, locks and elections.
    pub(crate) fn is_administration(&self) -> bool {
        !rows::APPLICATION_SERVICES.contains(&self.service)
    }
}

/// One RPC as a connection uses it.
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
    /// A refusal of whoever calls. What lies behind locks and elections is told without its code, as in etcd, whose own
    /// client passes it on.
    pub(crate) fn refusal(&self, refused: Error) -> Status {
        match self.service {
            rows::LOCK | rows::ELECTION => Status::without_code(refused),
            _ => refused.into(),
        }
    }
}

/// All RPCs by path.
pub(crate) struct Routes(HashMap<String, Rc<Route>>);

impl Routes {
    /// Resolves the table, with the counters of each RPC.
    pub(crate) fn new(metrics: &ServerMetrics) -> Self {
        let routes = METHODS.iter().filter_map(|method| route(metrics, method));
        Self(routes.collect())
    }

    /// The RPC at `path`, or why there is none.
    pub(crate) fn find(&self, path: &str) -> Result<&Rc<Route>, Status> {
        self.0.get(path).ok_or_else(|| unknown(path))
    }
}

/// Returns the RPC behind a path of the JSON gateway.
pub(crate) fn behind_json_path(path: &str) -> Option<&'static Method> {
    let (service, name, ..) = ROWS.iter().find(|row| row.2 == path && !path.is_empty())?;
    let mut methods = METHODS.iter();
    methods.find(|method| method.service == *service && method.name == *name)
}

fn route(metrics: &ServerMetrics, method: &Method) -> Option<(String, Rc<Route>)> {
    let mut rows = ROWS.iter();
    let (.., rpc, rule) = rows.find(|row| row.0 == method.service && row.1 == method.name)?;
    let route = Route {
        rpc: *rpc,
        rule: *rule,
        service: method.service,
        name: method.name,
        uri: method.path().try_into().ok()?,
        metrics: Rc::new(MethodMetrics::new(metrics, method)),
    };
    Some((method.path(), Rc::new(route)))
}

/// grpc-go's texts, which etcd's clients show.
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
        Routes::new(&metrics)
    }

    #[test]
    fn every_rpc_has_exactly_one_row() {
        let mut rows: Vec<_> = ROWS.iter().map(|row| (row.0, row.1)).collect();
        let mut methods: Vec<_> = METHODS
            .iter()
            .map(|method| (method.service, method.name))
            .collect();
        rows.sort_unstable();
        methods.sort_unstable();
        assert_eq!(rows, methods);
        assert_eq!(routes().0.len(), METHODS.len());
    }

    #[test]
    fn rows_and_methods_agree_on_what_streams() {
        for (service, name, path, rpc, _) in ROWS {
            let mut methods = METHODS.iter();
            let method = methods.find(|it| it.service == *service && it.name == *name);
            let method = method.expect("compared above");
            assert!(path.is_empty() || behind_json_path(path).is_some_and(|it| it.name == *name));
            let streams = method.client_streaming || method.server_streaming;
            match rpc {
                Rpc::Unary(_) => assert!(!streams, "{name}"),
                Rpc::Stream(_) => assert!(streams, "{name}"),
            }
        }
    }

    #[test]
    fn unknown_paths_are_named() {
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

    /// A rule that is looked up by one spelling of a path, while another one is served, guards nothing. Here the rule
    /// and what answers are the same row.
    #[test]
    fn cve_2026_33186_a_path_without_its_slash_leads_nowhere() {
        let routes = routes();
        for method in METHODS {
            let path = method.path();
            assert!(routes.find(&path).is_ok());
            for odd in [path[1..].to_owned(), format!("/{path}"), format!("{path}/")] {
                assert!(routes.find(&odd).is_err(), "{odd}");
            }
        }
    }
}
