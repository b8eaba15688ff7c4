//! Streaming responses: one line of JSON per message, and a final line for an error.

use std::{future::poll_fn, io, rc::Rc, sync::Arc};

use bytes::{Buf as _, Bytes};
use futures_util::stream::{self, StreamExt as _};
use http::{Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use kvorum_core::Error;
use kvorum_core::buffers::{BufferCharge, Need};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::Call;
use crate::call::server_streaming::{self, ResponseEvents};
use crate::context::IoContext;
use crate::error::Status;
use crate::gateway::reply::{self, ReplyBody};
use crate::gateway::transcode::LineWriter;
use crate::grpc::framing::FrameBuf;
use crate::grpc::message_stream::RequestBody;
use crate::route::Stream;
use crate::shutdown::ShutdownSignal;

/// Bytes of the responses that are converted in one step, and steps after which the thread's other tasks may run.
const STEP_BYTES: usize = 1024;
const STEPS_PER_YIELD: usize = 32;
/// Size from which a line is sent in several chunks, even if its client has room. Some clients take each chunk for a line.
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// Responses of a call, as lines of JSON.
struct Lines {
    call: Call,
    events: ResponseEvents,
    /// Responses that have not been converted yet.
    payload: Option<FrameBuf>,
    writer: LineWriter,
    /// Closed when the last chunk has been sent.
    last_sent: Option<oneshot::Receiver<()>>,
    /// True if the last chunk has not ended its line.
    is_in_line: bool,
    stop: ShutdownSignal,
    _permit: OwnedSemaphorePermit,
}

/// JSON that is charged until it has been sent.
struct Chunk {
    json: String,
    charge: BufferCharge,
    _sent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        self.json.as_bytes()
    }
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
            writer: LineWriter::new(call.response.clone()),
            call,
            events,
            payload: None,
            last_sent: None,
            is_in_line: false,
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
            Ok(chunk) => Some((Ok(chunk?), Some(lines))),
            // Aborts the response, so that the client does not take a part of a line for a message.
            Err(status) if lines.is_in_line => {
                Some((Err(io::Error::other(status.message.into_owned())), None))
            }
            Err(status) => Some((Ok(error_line(&status)), None)),
        }
    });
    let chunks = stream::iter([Ok(first)]).chain(rest);
    let body = ReplyBody::new(StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))));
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
    /// Returns the next line, or a part of it if the client may not have it all.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let buffers = Arc::clone(self.call.info.limiter.memory.stream_buffers());
        let (sent, last_sent) = oneshot::channel();
        if let Some(previous) = self.last_sent.replace(last_sent)
            && buffers.room_bytes(Need::Ahead) < STEP_BYTES
        {
            // Nothing is ever sent, so this fails when the chunk is dropped.
            let _ = previous.await;
        }

        let mut chunk = Chunk {
            json: String::new(),
            charge: buffers.charge(),
            _sent: sent,
        };
        for step in 1.. {
            let is_complete = self.writer.write(&mut chunk.json)?;
            let (bytes, capacity_bytes) = (chunk.json.len(), chunk.json.capacity());
            chunk.charge.resize(capacity_bytes);

            // The next step may double the buffer.
            let may_grow = bytes < STEP_BYTES
                || bytes < CHUNK_BYTES_MAX && buffers.room_bytes(Need::Ahead) >= 2 * capacity_bytes;
            if is_complete || !may_grow {
                self.is_in_line = !is_complete;
                break;
            }

            if step % STEPS_PER_YIELD == 0 {
                tokio::task::yield_now().await;
            }
            if !self.feed_writer().await? {
                return Ok(None);
            }
        }

        Ok(Some(Bytes::from_owner(chunk)))
    }

    /// Passes the next bytes of the responses to the writer. Returns `false` at their end.
    async fn feed_writer(&mut self) -> Result<bool, Status> {
        if self.payload.is_none() {
            self.payload = tokio::select! {
                biased;
                payload = poll_fn(|task| self.events.poll_next(task)) => payload,
                () = self.stop.wait() => return Err(Error::Stopped.into()),
            };
        }
        let Some(payload) = &mut self.payload else {
            return self.events.take_error().map_or(Ok(false), Err);
        };

        let bytes = payload.chunk().len().min(STEP_BYTES);
        self.writer.push(&payload.chunk()[..bytes]);
        payload.advance(bytes);
        self.payload.take_if(|payload| !payload.has_remaining());
        Ok(true)
    }
}
