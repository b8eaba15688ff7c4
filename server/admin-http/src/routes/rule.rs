//! Entry of the route table: path, access rule, handler and documentation.

use std::sync::Arc;

use axum::http::Method;
use axum::routing::MethodRouter;
use serde::Serialize;

use crate::routes::docs::RouteDocs;
use crate::state::ConsoleState;

/// Clients that a route accepts. An administrator on the admin socket or the client port may use every route, except
/// those of the console's sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RouteAccess {
    /// Any client of the console. Only for the login routes.
    Public,
    /// Signed-in clients of the console, for their own session.
    Session,
    /// Signed-in clients, or any client if login is disabled.
    SignedIn,
    /// Signed-in users. The handler passes `Caller::auth_info` to the store, which checks their permissions. Rejected
    /// if login is disabled, because there would be no user to audit.
    User,
    /// Signed-in users with the root role.
    Root,
    /// No client of the console.
    Administrator,
}

/// Route with its access rule.
pub(crate) struct RouteRule {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) access: RouteAccess,
    pub(crate) handler: fn() -> MethodRouter<Arc<ConsoleState>>,
    pub(crate) docs: fn() -> RouteDocs,
}

type Handler = fn() -> MethodRouter<Arc<ConsoleState>>;

pub(crate) const fn reads(
    path: &'static str,
    access: RouteAccess,
    handler: Handler,
    docs: fn() -> RouteDocs,
) -> RouteRule {
    RouteRule {
        method: Method::GET,
        path,
        access,
        handler,
        docs,
    }
}

pub(crate) const fn changes(
    path: &'static str,
    access: RouteAccess,
    handler: Handler,
    docs: fn() -> RouteDocs,
) -> RouteRule {
    RouteRule {
        method: Method::POST,
        path,
        access,
        handler,
        docs,
    }
}
