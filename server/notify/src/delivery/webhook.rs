//! HTTP delivery: generic JSON, Slack and ntfy.

use std::pin::pin;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use kvorum_admin_api::notifications::ChannelKind;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::DeliveryError;
use super::message::Message;
use crate::channels::{Target, parse_url};

/// Limit of the response headers. The body is never read.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// ntfy turns a longer message into an attachment.
const NTFY_BYTES_MAX: usize = 4000;

pub(super) async fn send(target: &Target, message: Message<'_>) -> Result<(), DeliveryError> {
    let uri = parse_url(&target.url.0)?;
    let request = request(target, &uri, message).map_err(DeliveryError::prepare)?;

    let is_tls = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    let host = uri.host().unwrap_or_default();
    let server = format!("{host}:{port}");
    let host = host.trim_matches(['[', ']']);
    let socket = match TcpStream::connect((host, port)).await {
        Ok(socket) => socket,
        Err(source) => return Err(DeliveryError::Connect { server, source }),
    };

    let status = if is_tls {
        let name = ServerName::try_from(host.to_owned()).map_err(DeliveryError::prepare)?;
        let connector = tokio::task::spawn_blocking(tls_connector).await;
        let connector = connector.map_err(DeliveryError::prepare)??;
        let socket = connector.connect(name, socket).await;
        let socket = socket.map_err(|source| DeliveryError::Tls { server, source })?;
        exchange(socket, request).await?
    } else {
        exchange(socket, request).await?
    };

    match status {
        _ if status.is_success() => Ok(()),
        _ if status.is_redirection() => Err(DeliveryError::Redirect(status)),
        _ => Err(DeliveryError::Status(status)),
    }
}

fn request(
    target: &Target,
    uri: &Uri,
    message: Message<'_>,
) -> hyper::http::Result<Request<String>> {
    let query = uri.query().map(|query| format!("?{query}"));
    let mut request = Request::post(format!("{}{}", uri.path(), query.unwrap_or_default()))
        .header(
            HOST,
            uri.authority().map_or("", |authority| authority.as_str()),
        )
        .header(USER_AGENT, concat!("kvorum/", env!("CARGO_PKG_VERSION")));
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

/// Reads the root certificates, which blocks. They are not kept, as notifications are rare.
fn tls_connector() -> Result<TlsConnector, DeliveryError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }

    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(DeliveryError::prepare)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Returns the status of the response. The connection has no task of its own, so it ends with this future.
async fn exchange(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<String>,
) -> Result<StatusCode, hyper::Error> {
    let (mut sender, connection) = http1::Builder::new()
        .max_buf_size(RESPONSE_BYTES_MAX)
        .handshake(TokioIo::new(socket))
        .await?;

    let mut response = pin!(sender.send_request(request));
    let response = tokio::select! {
        response = &mut response => response,
        // The request receives the connection's error.
        _ = connection => response.await,
    };
    Ok(response?.status())
}
