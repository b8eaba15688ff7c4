//! Watch service: one stream of requests and responses per call.
//!
//! The member encodes the responses in two parts, of which the second is shared by all watchers that get the same
//! events. Small responses that are ready at the same time are sent together.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use kvorum_core::Error;
use kvorum_core::auth::required_permissions;
use kvorum_core::buffers::Need;
use kvorum_member::{AuthInfo, MemberHandle, WatchFrame, WatchStream};
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use kvorum_telemetry::ClientOrigin;
use kvorum_telemetry::clients::instances::AttemptKind;
use prost::Message as _;

use crate::access::credentials::Credentials;
use crate::connection::instance::Attempt;
use crate::error::{Code, Status};
use crate::grpc::framing::{PREFIX_BYTES, put_prefix};
use crate::grpc::message_stream::MessageStream;
use crate::grpc::response_stream::ResponseStream;
use crate::message_codec::decode_streamed;

/// Maximum size of events that are copied into a common buffer; larger ones are shared.
const COPY_BYTES_MAX: usize = 4 * 1024;
/// Requests of one stream that are handled before other tasks of the thread may run.
const REQUESTS_PER_YIELD: u32 = 64;
/// Maximum size of a batch of responses.
const BATCH_BYTES: usize = 64 * 1024;

const INTERRUPTED: &str = "kvorum: a revision was compacted while it was being sent: watch again";

/// Event that a watch stream handles.
enum WatchCallEvent {
    Request(Bytes),
    /// The client has closed its side of the stream; its watchers stay.
    HalfClosed,
    Response(WatchFrame),
    /// The member has stopped, or has interrupted the stream.
    Ended,
    Failed(Status),
}

/// Serves one watch stream until the client or the member ends it.
pub(crate) async fn watch(
    handle: &MemberHandle,
    message_bytes_max: usize,
    credentials: &Credentials,
    origin: ClientOrigin,
    messages: &mut MessageStream,
    out: &mut ResponseStream,
) -> Result<(), Status> {
    let mut stream = handle
        .watch(origin, message_bytes_max)
        .charged_to(&out.info.memory)
        .confirmed_by(&out.info.read_receipt);
    let mut half_closed = false;
    let mut requests = 0_u32;
    loop {
        let takes_requests = !half_closed && !stream.is_congested();
        match next_event(&mut stream, messages, takes_requests).await {
            WatchCallEvent::Request(message) => {
                out.count_received(message.len());
                let request = decode_streamed(message)?;

                // A stream may outlive its token, so each request is authenticated, as in etcd. A rejected watch
                // does not end the stream.
                let caller = match stream.wait_for_memory(&request).await {
                    Ok(()) => credentials.auth_info(handle).await,
                    Err(_) => Err(Error::TooManyWatchers),
                };
                match caller {
                    Ok(auth_info) => {
                        out.traffic.set_user(&auth_info);
                        handle_request(handle, &mut stream, &auth_info, request, out);
                    }
                    Err(error) => stream.request_unauthenticated(error, request),
                }

                messages.release_last();
                requests = requests.wrapping_add(1);
                if requests.is_multiple_of(REQUESTS_PER_YIELD) {
                    // Otherwise the responses to a client that never pauses would pile up.
                    if let Some(first) = stream.try_next() {
                        respond(&mut stream, first, out).await?;
                    }
                    tokio::task::yield_now().await;
                }
            }
            WatchCallEvent::HalfClosed => half_closed = true,
            WatchCallEvent::Response(first) => respond(&mut stream, first, out).await?,
            WatchCallEvent::Ended if stream.is_interrupted() => {
                return Err(Status::new(Code::Unavailable, INTERRUPTED));
            }
            WatchCallEvent::Ended => return Err(Status::WATCH_CANCELED),
            WatchCallEvent::Failed(status) => return Err(status),
        }
    }
}

/// Passes a request to the member. One that creates a watcher counts as a read of the caller's instance.
fn handle_request(
    handle: &MemberHandle,
    stream: &mut WatchStream,
    caller: &AuthInfo,
    request: WatchRequest,
    out: &ResponseStream,
) {
    let Some(RequestUnion::CreateRequest(create)) = &request.request_union else {
        return stream.request(caller, request);
    };
    // Without the filters, of which there may be millions.
    let create = WatchCreateRequest {
        key: create.key.clone(),
        range_end: create.range_end.clone(),
        ..WatchCreateRequest::default()
    };

    let attempt = Attempt {
        connection: &out.info.client,
        caller,
        method: out.route.name,
        kind: Some(AttemptKind::Read),
    };
    let error = stream.try_request(caller, request).err();
    attempt.complete(handle, error, &required_permissions::watch(&create));

    if let Some(user) = caller.user_name() {
        let mut watchers = out.watchers.borrow_mut();
        watchers.get_or_insert_with(|| out.info.client.count_watchers(user));
    }
}

/// Updates the number of the instance's watchers after a response without events, which may have created or canceled one.
fn count_watchers(stream: &WatchStream, frame: &WatchFrame, out: &ResponseStream) {
    if !frame.body.is_empty() {
        return;
    }
    let mut watchers = out.watchers.borrow_mut();
    let Some(watchers) = watchers.as_mut() else {
        return;
    };
    watchers.set(stream.watchers());

    // A watcher that the client has canceled ends without a reason.
    let response = WatchResponse::decode(&frame.head[..]);
    match response.expect("the member has encoded it") {
        WatchResponse { created: true, .. } => {}
        WatchResponse {
            compact_revision: 1..,
            ..
        } => watchers.end_one(&Status::from(Error::Compacted).message),
        WatchResponse { cancel_reason, .. } if cancel_reason.is_empty() => {}
        WatchResponse { cancel_reason, .. } => watchers.end_one(&cancel_reason),
    }
}

/// Returns the next event. Requests come first, so that a flood of responses does not delay a cancel request.
async fn next_event(
    stream: &mut WatchStream,
    messages: &mut MessageStream,
    takes_requests: bool,
) -> WatchCallEvent {
    let mut response = pin!(stream.next());
    poll_fn(|task| {
        if takes_requests && let Poll::Ready(event) = poll_request(messages, task) {
            return Poll::Ready(event);
        }
        let response = response.as_mut().poll(task);
        response.map(|response| response.map_or(WatchCallEvent::Ended, WatchCallEvent::Response))
    })
    .await
}

fn poll_request(messages: &mut MessageStream, task: &mut Context<'_>) -> Poll<WatchCallEvent> {
    messages.poll_next(task).map(|request| match request {
        Ok(Some(message)) => WatchCallEvent::Request(message),
        Ok(None) => WatchCallEvent::HalfClosed,
        Err(status) => WatchCallEvent::Failed(status),
    })
}

/// Sends `first` and all responses that are ready.
async fn respond(
    stream: &mut WatchStream,
    first: WatchFrame,
    out: &mut ResponseStream,
) -> Result<(), Status> {
    let mut batch = ResponseBatch::default();
    count_watchers(stream, &first, out);
    batch.add(first)?;

    // What is taken from the member's queue makes room for more there, so a client without room gets small batches.
    let buffers = out.info.memory.stream_buffers();
    let bytes_max = BATCH_BYTES.min(buffers.room_bytes(Need::Ahead));
    while batch.bytes < bytes_max
        && let Some(frame) = stream.try_next()
    {
        count_watchers(stream, &frame, out);
        batch.add(frame)?;
    }

    for (head, body, messages) in batch.finish() {
        out.send(head, body, messages).await;
    }
    Ok(())
}

/// Combines responses into as few buffers as possible.
#[derive(Default)]
struct ResponseBatch {
    done: Vec<(Bytes, Bytes, usize)>,
    copied: BytesMut,
    copied_messages: usize,
    bytes: usize,
}

impl ResponseBatch {
    fn add(&mut self, frame: WatchFrame) -> Result<(), Status> {
        let message_bytes = frame.head.len() + frame.body.len();
        let copy_body = frame.body.len() <= COPY_BYTES_MAX;
        let copied_bytes = if copy_body {
            message_bytes
        } else {
            frame.head.len()
        };
        self.copied.reserve(PREFIX_BYTES + copied_bytes);
        if !frame.head.is_empty() {
            put_prefix(&mut self.copied, message_bytes + frame.rest_bytes)?;
            self.copied.extend_from_slice(&frame.head);
            self.copied_messages += 1;
        }
        self.bytes += PREFIX_BYTES + message_bytes;

        if copy_body {
            self.copied.extend_from_slice(&frame.body);
        } else {
            let head = self.copied.split().freeze();
            self.done.push((head, frame.body, self.copied_messages));
            self.copied_messages = 0;
        }

        Ok(())
    }

    /// Returns pairs of a copied and a shared buffer, each with the number of messages that begin in it.
    fn finish(mut self) -> Vec<(Bytes, Bytes, usize)> {
        if !self.copied.is_empty() {
            self.done
                .push((self.copied.freeze(), Bytes::new(), self.copied_messages));
        }
        self.done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(head: &'static [u8], body: Bytes) -> WatchFrame {
        WatchFrame {
            head: Bytes::from_static(head),
            body,
            events: 1,
            rest_bytes: 0,
        }
    }

    #[test]
    fn batches_small_responses_and_shares_large_ones() {
        let large = Bytes::from(vec![9; COPY_BYTES_MAX + 1]);
        let mut batch = ResponseBatch::default();
        batch
            .add(frame(b"a", Bytes::from_static(b"bc")))
            .expect("small");
        batch.add(frame(b"d", Bytes::new())).expect("small");
        batch.add(frame(b"e", large.clone())).expect("small");
        batch.add(frame(b"f", Bytes::new())).expect("small");

        let chunks = batch.finish();
        assert_eq!(
            chunks.iter().map(|chunk| chunk.2).collect::<Vec<_>>(),
            [3, 1]
        );

        let (head, body, _) = &chunks[0];
        assert_eq!(body.as_ptr(), large.as_ptr());
        assert_eq!(&head[..], b"\0\0\0\0\x03abc\0\0\0\0\x01d\0\0\0\x10\x02e");

        assert_eq!(&chunks[1].0[..], b"\0\0\0\0\x01f");
    }
}
