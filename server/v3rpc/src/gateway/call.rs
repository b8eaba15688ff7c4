//! One call through the gateway: the RPC behind its path, its requests, and its metadata from the HTTP headers.

use std::{rc::Rc, sync::Arc, time::Duration};

use futures_util::stream::{self, StreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response};
use kvorum_core::Error;
use prost_reflect::MessageDescriptor;
use tokio::time::timeout;

use super::incoming::{Incoming, Refusal};
use super::reply::ReplyBody;
use super::{HttpBody, responses, transcode, unary};
use crate::context::IoContext;
use crate::error::{Code, Status};
use crate::grpc::message_stream::RequestBody;
use crate::grpc::{framing, headers};
use crate::listener::connection_info::ConnectionInfo;
use crate::route::{self, Route, Rpc};

/// Prefix of HTTP headers that are passed on as metadata.
const METADATA: &str = "grpc-metadata-";
const TIMEOUT: &str = "grpc-timeout";
/// Resolution of the runtime's timers.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// Call through the gateway.
pub(super) struct Call {
    /// Connection of the client, marked as the gateway's: only its token speaks for it.
    pub(super) info: Rc<ConnectionInfo>,
    pub(super) route: Rc<Route>,
    pub(super) metadata: HeaderMap,
    pub(super) response: MessageDescriptor,
}

/// Makes the call that a path stands for, and answers with what it says.
pub(super) async fn answer(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    method: &Method,
    path: &str,
    headers: &HeaderMap,
    body: HttpBody,
) -> Result<Response<ReplyBody>, Status> {
    let not_found = || Status::new(Code::NotFound, "Not Found");
    let rpc = route::behind_json_path(path).ok_or_else(not_found)?;
    if method != Method::POST {
        return Err(Status::unimplemented("Method Not Allowed"));
    }

    let (request, response) = transcode::messages(rpc).ok_or_else(not_found)?;
    let time = headers.get(TIMEOUT).map(parse_timeout).transpose()?;
    let time = time.filter(|time| !time.is_zero());
    let call = Call {
        info: Rc::clone(info),
        route: Rc::clone(cx.routes.find(&rpc.path())?),
        metadata: metadata(headers, time.is_some()),
        response,
    };

    let mut incoming = Incoming::new(body, &cx.message_limits, &info.limiter);
    let answering = async {
        let requests = if rpc.client_streaming {
            requests(request, incoming)
        } else {
            let (json, memory) = incoming.only().await?;
            let bytes = json.len();
            let read = move || transcode::to_wire(&json, &request);
            let message = transcode::run(bytes, read).await?;
            drop(memory);
            let message = framing::with_prefix(&message)?;
            RequestBody::Gateway(stream::iter([Ok(message)]).boxed_local())
        };

        let open_calls = Arc::clone(info.limiter.through_gateway());
        let permit = open_calls.acquire_owned().await;
        let permit = permit.map_err(|_| Error::Stopped)?;
        match call.route.rpc {
            Rpc::Unary(rpc) => unary::serve(cx, &call, rpc, requests).await,
            Rpc::Stream(rpc) => responses::serve(cx, call, rpc, requests, permit).await,
        }
    };

    match time {
        None => answering.await,
        Some(time) if time < TIMEOUT_MIN => Err(Status::deadline_exceeded()),
        Some(time) => {
            let answered = timeout(time, answering).await;
            answered.unwrap_or_else(|_| Err(Status::deadline_exceeded()))
        }
    }
}

/// Requests of a call for which the body may go on as long as the caller likes.
fn requests(shape: MessageDescriptor, incoming: Incoming) -> RequestBody {
    let messages = stream::unfold(Some((shape, incoming)), |open| async {
        let (shape, mut incoming) = open?;
        let message = incoming.next().await.and_then(|json| {
            let message = json.map(|json| transcode::to_wire(&json, &shape));
            Ok(message.transpose()?)
        });
        match message {
            Ok(Some(message)) => Some((framing::with_prefix(&message), Some((shape, incoming)))),
            Err(Refusal::Limit(status)) => Some((Err(status), None)),
            // Nobody is there any more who could take an answer.
            Err(Refusal::Broken) => Some((Err(Status::canceled()), None)),
            // What cannot be read ends the requests as their end does; what was asked before is still answered.
            Ok(None) | Err(Refusal::Malformed(_)) => None,
        }
    });
    RequestBody::Gateway(messages.boxed_local())
}

/// Returns the token, the user agent and the headers with the metadata prefix, as far as gRPC takes them.
fn metadata(headers: &HeaderMap, has_timeout: bool) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let name = match name.as_str() {
            "authorization" | "user-agent" => Some(name.clone()),
            TIMEOUT if has_timeout => Some(name.clone()),
            name => name
                .strip_prefix(METADATA)
                .filter(|key| !key.starts_with("grpc-"))
                .and_then(|key| key.parse().ok()),
        };
        if let Some(name) = name
            && value.to_str().is_ok()
        {
            metadata.append(name, value.clone());
        }
    }

    // Tells that the call came this way: no client certificate speaks for it.
    let mark = HeaderName::from_static("grpcgateway-accept");
    metadata.insert(mark, HeaderValue::from_static("*/*"));
    metadata
}

fn parse_timeout(value: &HeaderValue) -> Result<Duration, Status> {
    headers::timeout(value).map_err(|_| {
        let text = String::from_utf8_lossy(value.as_bytes());
        let text = format!("invalid grpc-timeout: {text}");
        Status::new(Code::InvalidArgument, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_and_marked_headers_go_along_and_nothing_else() {
        let read = |name: &'static str, value: &'static str| {
            let headers = HeaderMap::from_iter([(
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )]);
            metadata(&headers, false)
        };
        assert_eq!(
            read("authorization", "Bearer t")["authorization"],
            "Bearer t"
        );
        assert_eq!(read("grpc-metadata-hasleader", "true")["hasleader"], "true");

        for name in [
            "cookie",
            "grpc-timeout",
            "grpc-metadata-grpc-encoding",
            "range",
        ] {
            let metadata = read(name, "x");
            assert_eq!(metadata.len(), 1, "{name}");
            assert!(metadata.contains_key("grpcgateway-accept"));
        }
    }

    #[test]
    fn a_timeout_is_a_number_and_a_unit() {
        let parse = |text| parse_timeout(&HeaderValue::from_static(text));
        assert_eq!(parse("3S"), Ok(Duration::from_secs(3)));
        for bad in ["S", "1", "x", "1x", "1.5S"] {
            let text = format!("invalid grpc-timeout: {bad}");
            assert_eq!(parse(bad), Err(Status::new(Code::InvalidArgument, text)));
        }
    }
}
