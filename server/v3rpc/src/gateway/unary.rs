//! Answers of calls with one message each way.

use std::{pin::pin, rc::Rc};

use http::Response;
use kvorum_core::Error;
use kvorum_member::REPLY_FREE_BYTES;
use tokio::time::timeout;

use super::call::Call;
use super::reply::{self, ReplyBody};
use super::transcode;
use crate::context::IoContext;
use crate::error::Status;
use crate::grpc::message_stream::RequestBody;
use crate::grpc::response_writer::STALL;
use crate::grpc::unary;
use crate::limits::limit_error::ClientLimitError;
use crate::route::Unary;

/// Memory for a large response, per byte of its message: the message itself, and the JSON while its buffer grows.
const ANSWER_SHARE: usize = 4;

/// Answers one call.
pub(super) async fn serve(
    cx: &Rc<IoContext>,
    call: &Call,
    rpc: Unary,
    requests: RequestBody,
) -> Result<Response<ReplyBody>, Status> {
    let unread = call.info.limiter.unread_responses();
    if unread.is_full() {
        // Nothing else bounds small answers that a client does not read.
        return Err(ClientLimitError::UnreadBytes(unread.bytes_max()).into());
    }

    let answering = unary::answer(cx, &call.info, &call.route, rpc, &call.metadata, requests);
    let (response, _) = Box::pin(answering).await?;
    let mut hold = cx.gateway_answers.reserve();
    let bytes = response.message_bytes();
    if bytes > REPLY_FREE_BYTES {
        let mut turn = pin!(hold.grow(bytes.saturating_mul(ANSWER_SHARE)));
        loop {
            match timeout(STALL, &mut turn).await {
                Ok(granted) => break granted?,
                // Others wait for the memory of the response, which is not JSON yet.
                Err(_) if response.blocks_others() => return Err(Error::MemoryLimit.into()),
                Err(_) => {}
            }
        }
    }

    let message = response.into_message();
    let shape = call.response.clone();
    let write = move || transcode::response_json(&message, &shape);
    let json = transcode::run(bytes, write).await?;
    hold.shrink(hold.bytes().saturating_sub(json.len()));

    // What has happened is answered in any case.
    let json = if hold.is_large() {
        json.into()
    } else {
        unread.charge_unchecked(json.len()).attach_to(json.into())
    };
    Ok(reply::message(json, hold))
}
