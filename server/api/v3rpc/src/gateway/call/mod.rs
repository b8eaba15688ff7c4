//! A single gateway call: resolves the path to an RPC and converts the HTTP body and headers to requests and metadata.

mod streaming;
mod unary;

use std::{rc::Rc, sync::Arc, time::Duration};

use futures_util::stream::{self, StreamExt as _};
use http::{HeaderMap, HeaderValue, Method, Response};
use kvorum_core::Error;
use prost_reflect::MessageDescriptor;
use tokio::time::timeout;

use super::json_body::{BodyError, JsonBody};
use super::reply::ReplyBody;
use super::{HttpBody, transcode};
use crate::connection::info::ConnectionInfo;
use crate::context::IoContext;
use crate::error::{Code, Status};
use crate::grpc::message_stream::RequestBody;
use crate::grpc::{framing, headers};
use crate::route::{self, Route, Rpc};

/// Prefix of HTTP headers that are passed on as metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";
const TIMEOUT_HEADER: &str = "grpc-timeout";
/// Resolution of the runtime's timers.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// Call through the gateway.
struct Call {
    /// Client connection, with its identity for the gateway.
    info: Rc<ConnectionInfo>,
    route: Rc<Route>,
    metadata: HeaderMap,
    response: MessageDescriptor,
}

/// Executes the RPC for `path` and returns its response as JSON.
pub(super) async fn handle(
    cx: &Rc<IoContext>,
    info: &Rc<ConnectionInfo>,
    method: &Method,
    path: &str,
    headers: &HeaderMap,
    body: HttpBody,
) -> Result<Response<ReplyBody>, Status> {
    let not_found = || Status::new(Code::NotFound, "Not Found");
    let rpc = route::find_by_json_path(path).ok_or_else(not_found)?;
    if method != Method::POST {
        return Err(Status::unimplemented("Method Not Allowed"));
    }

    let (request, response) = transcode::messages(rpc).ok_or_else(not_found)?;
    let call_timeout = headers
        .get(TIMEOUT_HEADER)
        .map(parse_timeout)
        .transpose()?
        .filter(|call_timeout| !call_timeout.is_zero());
    let call = Call {
        info: Rc::clone(info),
        route: Rc::clone(cx.routes.find(&rpc.path())?),
        metadata: metadata(headers, call_timeout.is_some()),
        response,
    };

    let shared_window = info.is_multiplexed.then(|| Arc::clone(&info.limiter));
    let bytes_max = cx.options.message_bytes_max();
    let mut json_body = JsonBody::new(body, bytes_max, &info.memory, shared_window);
    let handling = async {
        let requests = if rpc.client_streaming {
            requests(request, json_body)
        } else {
            let (json, memory) = json_body.single().await?;
            let bytes = json.len();
            let convert = move || transcode::to_wire(&json, &request);
            let message = transcode::run(bytes, convert).await?;
            let message = framing::with_prefix(&message)?;
            RequestBody::Gateway(
                stream::iter([Ok(message)]).boxed_local(),
                memory.map(Box::new),
            )
        };

        let open_calls = Arc::clone(info.limiter.through_gateway());
        let permit = open_calls
            .acquire_owned()
            .await
            .map_err(|_| Error::Stopped)?;
        match call.route.rpc {
            Rpc::Unary(rpc) => unary::serve(cx, &call, rpc, requests).await,
            Rpc::Stream(rpc) => streaming::serve(cx, call, rpc, requests, permit).await,
        }
    };

    match call_timeout {
        None => handling.await,
        Some(call_timeout) if call_timeout < TIMEOUT_MIN => Err(Status::deadline_exceeded()),
        Some(call_timeout) => {
            let result = timeout(call_timeout, handling).await;
            result.unwrap_or_else(|_| Err(Status::deadline_exceeded()))
        }
    }
}

/// Returns the request messages of a client-streaming call, whose body has no length limit.
fn requests(descriptor: MessageDescriptor, json_body: JsonBody) -> RequestBody {
    let messages = stream::unfold(Some((descriptor, json_body)), |state| async {
        let (descriptor, mut json_body) = state?;
        let message = json_body.next().await.and_then(|json| {
            let message = json.map(|json| transcode::to_wire(&json, &descriptor));
            Ok(message.transpose()?)
        });
        match message {
            Ok(Some(message)) => Some((
                framing::with_prefix(&message),
                Some((descriptor, json_body)),
            )),
            Err(BodyError::Limit(status)) => Some((Err(status), None)),
            // The client has disconnected.
            Err(BodyError::Transport) => Some((Err(Status::canceled()), None)),
            // Malformed input ends the request stream like EOF. Earlier requests still get their responses.
            Ok(None) | Err(BodyError::Malformed(_)) => None,
        }
    });
    RequestBody::Gateway(messages.boxed_local(), None)
}

/// Converts HTTP headers to gRPC metadata: the token, the user agent and headers with the metadata prefix.
fn metadata(headers: &HeaderMap, has_timeout: bool) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let name = match name.as_str() {
            "authorization" | "user-agent" => Some(name.clone()),
            TIMEOUT_HEADER if has_timeout => Some(name.clone()),
            name => name
                .strip_prefix(METADATA_PREFIX)
                .filter(|key| !key.starts_with("grpc-"))
                .and_then(|key| key.parse().ok()),
        };
        if let Some(name) = name
            && value.to_str().is_ok()
        {
            metadata.append(name, value.clone());
        }
    }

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
    use http::HeaderName;

    use super::*;

    #[test]
    fn forwards_only_token_and_prefixed_headers() {
        let convert = |name: &'static str, value: &'static str| {
            let headers = HeaderMap::from_iter([(
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )]);
            metadata(&headers, false)
        };
        assert_eq!(
            convert("authorization", "Bearer t")["authorization"],
            "Bearer t"
        );
        assert_eq!(
            convert("grpc-metadata-hasleader", "true")["hasleader"],
            "true"
        );

        for name in [
            "cookie",
            "grpc-timeout",
            "grpc-metadata-grpc-encoding",
            "range",
        ] {
            assert!(convert(name, "x").is_empty(), "{name}");
        }
    }

    #[test]
    fn parses_timeout_header() {
        let parse = |text| parse_timeout(&HeaderValue::from_static(text));
        assert_eq!(parse("3S"), Ok(Duration::from_secs(3)));
        for bad in ["S", "1", "x", "1x", "1.5S"] {
            let text = format!("invalid grpc-timeout: {bad}");
            assert_eq!(parse(bad), Err(Status::new(Code::InvalidArgument, text)));
        }
    }
}
