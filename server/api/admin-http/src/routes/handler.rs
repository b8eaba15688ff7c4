//! The types that a handler may take and return for an endpoint.

use std::io;

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use kvorum_admin::{Actor, Admin};
use kvorum_admin_api::{Download, Empty, ErrorCode, Events};
use kvorum_core::Error;
use kvorum_member::{AdminError, REPLY_FREE_BYTES, request_memory};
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
pub(super) trait Reply<T>: Send {
    fn reply(self) -> impl Future<Output = Result<Response, AdminError>> + Send;
}

impl<T: Serialize + Send> Reply<T> for T {
    /// JSON can take six times the length of a text, so it is measured before it gets its memory. A small response is charged
    /// afterwards, because an error would hide a change that has been made.
    async fn reply(self) -> Result<Response, AdminError> {
        let internal =
            |error: serde_json::Error| AdminError::new(ErrorCode::Internal, error.to_string());
        let mut length = Length(0);
        serde_json::to_writer(&mut length, &self).map_err(internal)?;
        if length.0 > REPLY_FREE_BYTES {
            request_memory::reserve(length.0).await?;
        }

        let mut json = Vec::with_capacity(length.0);
        serde_json::to_writer(&mut json, &self).map_err(internal)?;
        let headers = [
            (header::CONTENT_TYPE, "application/json"),
            (header::CACHE_CONTROL, "no-store"),
        ];
        Ok((headers, json).into_response())
    }
}

impl<T: Serialize + Send> Reply<T> for (HeaderMap, T) {
    async fn reply(self) -> Result<Response, AdminError> {
        let (headers, body) = self;
        let response = Reply::<T>::reply(body).await?;
        Ok((headers, response).into_response())
    }
}

impl Reply<Empty> for () {
    async fn reply(self) -> Result<Response, AdminError> {
        Reply::<Empty>::reply(Empty {}).await
    }
}

impl Reply<Download> for Response {
    async fn reply(self) -> Result<Response, AdminError> {
        Ok(self)
    }
}

impl<T> Reply<Events<T>> for Response {
    async fn reply(self) -> Result<Response, AdminError> {
        Ok(self)
    }
}

/// Returns the response to a request that its handler has completed. If that has changed something, an error says so.
pub(super) async fn respond<T>(
    output: impl Reply<T>,
    is_read_only: bool,
) -> Result<Response, AdminError> {
    let response = output.reply().await;
    response.map_err(|error| after_handler(error, is_read_only))
}

/// Returns the error for a response that cannot be built. After the usual ones, a user would repeat the change.
pub(super) fn after_handler(error: AdminError, is_read_only: bool) -> AdminError {
    if is_read_only {
        error
    } else {
        Error::ResponseOmitted.into()
    }
}

/// Counts the bytes that are written to it.
struct Length(usize);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::BodyExt as _;
    use kvorum_member::MemoryPool;
    use kvorum_member::request_memory::{RequestAccount, RequestMemory};

    use super::*;
    use crate::web::charged_body;

    #[tokio::test]
    async fn result_of_a_change_is_sent_although_no_memory_is_left() {
        let pool = MemoryPool::new(1024, 0, Duration::ZERO, drop);
        let account = RequestAccount::new(pool.client(), 1024);
        let memory = RequestMemory::new(&account);

        let response = memory.scope(Reply::<&str>::reply("new key")).await;
        let response = charged_body::send(response.expect("a response"), (memory, account), None);

        let body = response.into_body().collect().await;
        assert_eq!(body.expect("it is complete").to_bytes(), r#""new key""#);
    }

    #[tokio::test]
    async fn error_says_that_a_change_was_applied_if_its_result_can_never_fit() {
        let pool = MemoryPool::new(1024, 0, Duration::ZERO, drop);
        let memory = RequestMemory::new(&RequestAccount::new(pool.client(), 1024));

        for is_read_only in [false, true] {
            let responding = respond::<String>("x".repeat(REPLY_FREE_BYTES), is_read_only);
            let error = memory.scope(responding).await.expect_err("too large");
            assert_eq!(error.to_string().contains("was applied"), !is_read_only);
        }
    }
}
