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
use crate::route::Unary;

/// Serves a unary call.
pub(super) async fn serve(
    cx: &Rc<IoContext>,
    call: &Call,
    rpc: Unary,
    requests: RequestBody,
) -> Result<Response<ReplyBody>, Status> {
    let handling = unary::handle(cx, &call.info, &call.route, rpc, &call.metadata, requests);
    let mut response = Box::pin(handling).await?;
    let reserved = response.take_reservation();
    let mut reservation = reserved.unwrap_or_else(|| call.info.memory.reserve());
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

    Ok(reply::message(json.into(), reservation, &call.info))
}
