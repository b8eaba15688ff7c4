//! Unary calls through the gateway.

use std::{pin::pin, rc::Rc};

use http::Response;
use kvorum_core::Error;
use kvorum_member::REPLY_FREE_BYTES;
use tokio::time::timeout;

use super::Call;
use crate::call::unary;
use crate::context::IoContext;
use crate::error::Status;
use crate::gateway::reply::{self, ReplyBody};
use crate::gateway::transcode;
use crate::grpc::message_stream::RequestBody;
use crate::grpc::response_writer::STALL_TIMEOUT;
use crate::limits::limit_error::ClientLimitError;
use crate::route::Unary;

/// Memory for a large response, per byte of its message: the message itself, and the JSON while its buffer grows.
const RESPONSE_MEMORY_FACTOR: usize = 4;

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
    let (response, _) = Box::pin(handling).await?;
    let mut reservation = cx.gateway_budget.reserve();
    let bytes = response.message_bytes();
    if bytes > REPLY_FREE_BYTES {
        let may_have_written = matches!(rpc, Unary::Put | Unary::DeleteRange | Unary::Txn);
        let rejected = |error| {
            if may_have_written {
                Error::ResponseOmitted
            } else {
                error
            }
        };
        if bytes.saturating_mul(RESPONSE_MEMORY_FACTOR) > cx.handle.reply_budget().ceiling_bytes() {
            return Err(rejected(Error::ResponseTooLarge).into());
        }

        let mut grow = pin!(reservation.grow(bytes.saturating_mul(RESPONSE_MEMORY_FACTOR)));
        loop {
            match timeout(STALL_TIMEOUT, &mut grow).await {
                Ok(granted) => break granted.map_err(rejected)?,
                // Give up: other calls are waiting for the memory that the protobuf response holds.
                Err(_) if response.blocks_others() => {
                    return Err(rejected(Error::MemoryLimit).into());
                }
                Err(_) => {}
            }
        }
    }

    let message = response.into_message();
    let descriptor = call.response.clone();
    let write = move || transcode::response_json(&message, &descriptor);
    let json = transcode::run(bytes, write).await?;
    reservation.shrink(reservation.bytes().saturating_sub(json.len()));

    // The call has taken effect, so the response is sent even if it exceeds the limit.
    let json = if reservation.is_large() {
        json.into()
    } else {
        unread.charge_unchecked(json.len()).attach_to(json.into())
    };
    Ok(reply::message(json, reservation))
}
