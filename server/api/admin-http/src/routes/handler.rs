//! The types that a handler may take and return for an endpoint.

use axum::Json;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use kvorum_admin::{Actor, Admin};
use kvorum_admin_api::{Download, Empty, Events};
use kvorum_member::AdminError;
use serde::Serialize;

use crate::call::Call;

/// Function that serves a `Request`. `Context` is its other arguments, which tells the implementations apart.
pub(super) trait Handler<Context, Request>: Copy + Send + Sync + 'static {
    type Output;

    fn handle(
        self,
        call: Call,
        request: Request,
    ) -> impl Future<Output = Result<Self::Output, AdminError>> + Send;
}

impl<H, Request, F, Output> Handler<Call, Request> for H
where
    H: Fn(Call, Request) -> F + Copy + Send + Sync + 'static,
    F: Future<Output = Result<Output, AdminError>> + Send,
{
    type Output = Output;

    fn handle(
        self,
        call: Call,
        request: Request,
    ) -> impl Future<Output = Result<Output, AdminError>> + Send {
        self(call, request)
    }
}

/// An operation of the control plane is its own handler.
impl<H, Request, F, Output> Handler<(Admin, Actor), Request> for H
where
    H: Fn(Admin, Actor, Request) -> F + Copy + Send + Sync + 'static,
    F: Future<Output = Result<Output, AdminError>> + Send,
    Request: Send,
{
    type Output = Output;

    async fn handle(self, call: Call, request: Request) -> Result<Output, AdminError> {
        let actor = call.caller.actor(&call.peer)?;
        self(call.console.admin.clone(), actor, request).await
    }
}

/// Result of a handler whose endpoint responds with `T`.
pub(super) trait Reply<T> {
    fn reply(self) -> Response;
}

impl<T: Serialize> Reply<T> for T {
    fn reply(self) -> Response {
        ([(header::CACHE_CONTROL, "no-store")], Json(self)).into_response()
    }
}

impl<T: Serialize> Reply<T> for (HeaderMap, T) {
    fn reply(self) -> Response {
        (self.0, Reply::<T>::reply(self.1)).into_response()
    }
}

impl Reply<Empty> for () {
    fn reply(self) -> Response {
        Empty {}.reply()
    }
}

impl Reply<Download> for Response {
    fn reply(self) -> Response {
        self
    }
}

impl<T> Reply<Events<T>> for Response {
    fn reply(self) -> Response {
        self
    }
}
