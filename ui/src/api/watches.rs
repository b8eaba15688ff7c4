//! Watch requests, and error retrieval for rejected event streams.

use gloo_net::http::Request;
use kvorum_admin_api::{CancelWatchRequest, Empty, MemberId, endpoints};
use kvorum_ui_logic::api::ApiError;
use web_sys::AbortController;

use super::{call, read_body};

/// Cancels a watch that a member serves.
pub(crate) async fn cancel_watch(member_id: MemberId, id: String) -> Result<Empty, ApiError> {
    let request = CancelWatchRequest { member_id, id };
    call(endpoints::CancelWatch, &request).await
}

/// Returns the error with which the server rejects an event stream, or `None` if it accepts the stream. `EventSource`
/// exposes neither the status nor the body of a failed request, so this repeats the request with `fetch`.
pub(crate) async fn stream_error(url: &str) -> Option<ApiError> {
    let abort = AbortController::new().ok()?;
    let request = Request::get(url).abort_signal(Some(&abort.signal()));
    let error = match request.send().await {
        Ok(response) if response.ok() => None,
        Ok(response) => read_body(response).await.err(),
        Err(_) => Some(ApiError::unreachable()),
    };
    abort.abort();
    error
}
