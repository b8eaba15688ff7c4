//! HTTP delivery: generic JSON, Slack and ntfy.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, USER_AGENT};
use kvorum_admin_api::notifications::ChannelKind;

use super::DeliveryError;
use super::message::Message;
use super::reason::{self, Credentials};
use crate::channels::{Target, parse_url};

/// ntfy turns a longer message into an attachment.
const NTFY_BYTES_MAX: usize = 4000;

pub(super) async fn send(target: &Target, message: Message<'_>) -> Result<(), DeliveryError> {
    let request =
        request(target, parse_url(&target.url.0)?, message).map_err(DeliveryError::prepare)?;
    exchange(request).await
}

/// Sends a request, and fails unless the response is a success.
pub(super) async fn exchange(mut request: Request<String>) -> Result<(), DeliveryError> {
    let agent = HeaderValue::from_static(concat!("kvorum/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().insert(USER_AGENT, agent);

    // The roots are not kept, as notifications are rare.
    let tls = tokio::task::spawn_blocking(|| kvorum_net::tls_config(None))
        .await
        .map_err(DeliveryError::prepare)?
        .map_err(DeliveryError::prepare)?;
    let credentials = Credentials::of(&request);
    let response = kvorum_net::send(request, &tls).await?;

    let status = response.status();
    match status {
        _ if status.is_success() => Ok(()),
        _ if status.is_redirection() => Err(DeliveryError::Redirect(status)),
        _ => {
            let reason = reason::read(response, &credentials).await;
            Err(DeliveryError::Status { status, reason })
        }
    }
}

fn request(
    target: &Target,
    uri: hyper::Uri,
    message: Message<'_>,
) -> hyper::http::Result<Request<String>> {
    let mut request = Request::post(uri);
    if let Some(token) = &target.secret {
        request = request.header(AUTHORIZATION, format!("Bearer {}", token.0));
    }

    let json = match target.channel.kind {
        ChannelKind::Ntfy => return ntfy_request(request, message),
        ChannelKind::Slack => message.slack_json(),
        ChannelKind::Webhook | ChannelKind::Email => message.json(),
    };
    request
        .header(CONTENT_TYPE, "application/json")
        .body(json.to_string())
}

fn ntfy_request(
    request: hyper::http::request::Builder,
    message: Message<'_>,
) -> hyper::http::Result<Request<String>> {
    let (priority, tag) = match message.status() {
        "critical" => ("urgent", "rotating_light"),
        "warning" => ("high", "warning"),
        _ => ("default", "white_check_mark"),
    };

    let mut title = message.title();
    if !title.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        title = format!("=?UTF-8?B?{}?=", STANDARD.encode(&title));
    }

    let mut text = message.text();
    text.truncate(text.floor_char_boundary(NTFY_BYTES_MAX));
    request
        .header(CONTENT_TYPE, "text/plain; charset=utf-8")
        .header("Title", title)
        .header("Priority", priority)
        .header("Tags", tag)
        .body(text)
}
