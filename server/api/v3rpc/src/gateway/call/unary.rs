//! Unary calls through the gateway.

use std::rc::Rc;

use http::Response;
use kvorum_core::Error;
use kvorum_member::REPLY_FREE_BYTES;

use super::Call;
use crate::call::unary;
use crate::context::IoContext;
use crate::error::Status;
use crate::gateway::reply::{self, ReplyBody};
use crate::gateway::transcode;
use crate::grpc::message_stream::{JSON_RESPONSE_COPIES, RequestBody};
use crate::limits::limit_error::ClientLimitError;
use crate::route::Unary;

/// Serves a unary call.
pub(super) async fn serve(
    cx: &Rc<IoContext>,
    call: &Call,
    rpc: Unary,
    requests: RequestBody,
) -> Result<Response<ReplyBody>, Status> {
    let unread = call.info.limiter.unread_responses();
    if unread.is_full() {
        // No other limit covers small responses that a client does not read.
        return Err(ClientLimitError::UnreadBytes(unread.bytes_max()).into());
    }

    let handling = unary::handle(cx, &call.info, &call.route, rpc, &call.metadata, requests);
    let (mut response, _) = Box::pin(handling).await?;
    let reserved = response.take_reservation();
    let mut reservation = reserved.unwrap_or_else(|| call.info.limiter.memory.reserve());
    let bytes = response.message_bytes();
    if bytes > REPLY_FREE_BYTES {
        // A range has reserved this already.
        let missing =
            (bytes * usize::from(JSON_RESPONSE_COPIES)).saturating_sub(reservation.bytes());
        reservation.grow(missing).await.map_err(|error| match rpc {
            Unary::Put | Unary::DeleteRange | Unary::Txn => Error::ResponseOmitted,
            _ => error,
        })?;
    }

    let message = response.into_message();
    let descriptor = call.response.clone();
    let write = move || transcode::response_json(&message, &descriptor);
    let json = transcode::run(bytes, write).await?;
    reservation.shrink_to(json.len());

    // The call has taken effect, so the response is sent even if it exceeds the limit.
    let json = if reservation.is_large() {
        json.into()
    } else {
        let mut charge = call.info.limiter.memory.call_buffers().charge();
        charge.resize(json.len());
        charge.attach_to(unread.charge_unchecked(json.len()).attach_to(json.into()))
    };
    Ok(reply::message(json, reservation))
}
