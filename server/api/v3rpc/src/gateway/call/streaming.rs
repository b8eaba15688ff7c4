//! Streaming responses: one line of JSON per message, and a final line for an error.

use std::{future::poll_fn, rc::Rc};

use bytes::{Buf as _, Bytes};
use futures_util::stream::{self, StreamExt as _};
use http::{Response, StatusCode};
use kvorum_core::Error;
use tokio::sync::OwnedSemaphorePermit;

use super::Call;
use crate::call::server_streaming::{self, ResponseEvents};
use crate::context::IoContext;
use crate::error::Status;
use crate::gateway::reply::{self, ReplyBody};
use crate::gateway::transcode;
use crate::grpc::compression::Encoding;
use crate::grpc::framing::MessageDecoder;
use crate::grpc::message_stream::RequestBody;
use crate::route::Stream;
use crate::shutdown::ShutdownSignal;

/// No limit beyond the 32-bit length prefix, because this server produced the messages.
const RESPONSE_BYTES_MAX: usize = u32::MAX as usize;

/// Responses of a call, as lines of JSON.
struct Lines {
    call: Call,
    events: ResponseEvents,
    messages: MessageDecoder,
    stop: ShutdownSignal,
    _permit: OwnedSemaphorePermit,
}

/// Serves a streaming call.
pub(super) async fn serve(
    cx: &Rc<IoContext>,
    call: Call,
    rpc: Stream,
    requests: RequestBody,
    permit: OwnedSemaphorePermit,
) -> Result<Response<ReplyBody>, Status> {
    let headers = call.metadata.clone();
    let started =
        server_streaming::start(cx, &call.info, &call.route, rpc, headers, requests, None).await;
    let mut lines = match started {
        Ok(events) => Lines {
            call,
            events,
            messages: MessageDecoder::new(RESPONSE_BYTES_MAX, Encoding::Identity),
            stop: cx.stop.clone(),
            _permit: permit,
        },
        Err(status) => return Ok(error_response(&status)),
    };

    // The first message determines the HTTP status. Like etcd, send no headers before it.
    let first = match lines.next().await {
        Ok(Some(first)) => first,
        Ok(None) => return Ok(Response::new(ReplyBody::streaming(stream::empty()))),
        Err(status) => return Ok(error_response(&status)),
    };

    let rest = stream::unfold(Some(lines), |lines| async {
        let mut lines = lines?;
        match lines.next().await {
            Ok(line) => Some((line?, Some(lines))),
            Err(status) => Some((error_line(&status), None)),
        }
    });
    let body = ReplyBody::streaming(stream::iter([first]).chain(rest));
    Ok(reply::json_response(StatusCode::OK, body))
}

fn error_response(status: &Status) -> Response<ReplyBody> {
    let body = ReplyBody::streaming(stream::iter([error_line(status)]));
    reply::json_response(reply::http_status(status.code), body)
}

fn error_line(status: &Status) -> Bytes {
    reply::line("error", &reply::error_json(status))
}

impl Lines {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.messages.take()? {
                let json = transcode::response_json(&message, &self.call.response)?;
                return Ok(Some(reply::line("result", &json)));
            }

            let payload = tokio::select! {
                biased;
                payload = poll_fn(|task| self.events.poll_next(task)) => payload,
                () = self.stop.wait() => return Err(Error::Stopped.into()),
            };
            match payload {
                Some(mut payload) => {
                    let payload = payload.copy_to_bytes(payload.remaining());
                    self.messages.push(payload);
                }
                None => return self.events.take_error().map_or(Ok(None), Err),
            }
        }
    }
}
