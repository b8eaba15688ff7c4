//! The admin API on the admin socket: the console's routes as plain HTTP, with the rights of root.
//!
//! Commands use the same handlers as the browser, so both validate and audit alike.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::path::Path;
use std::time::Duration;

use axum::Router;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use kvorum_admin_api::ErrorBody;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;

use super::{AdminSocketError, connect};

/// Timeout for each read of a response. Some routes wait for a backup or a remote server.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// Sends a GET request to the member running on `data_dir`. `path` starts with `/admin/v1/` and may have a
/// percent-encoded query.
///
/// # Errors
/// Returns an error if no member runs there, or if it rejects the request.
pub fn get<T: DeserializeOwned>(data_dir: &Path, path: &str) -> Result<T, AdminSocketError> {
    decode(send(data_dir, "GET", path, &[])?)
}

/// Like [`get`], but returns the body as a stream. It ends early if the member fails while sending it.
pub fn get_file(data_dir: &Path, path: &str) -> Result<impl Read + use<>, AdminSocketError> {
    send(data_dir, "GET", path, &[])
}

/// Like [`get`], but sends a POST request with a JSON body.
pub fn post<T: DeserializeOwned>(
    data_dir: &Path,
    path: &str,
    body: &impl Serialize,
) -> Result<T, AdminSocketError> {
    let body = serde_json::to_vec(body).map_err(io::Error::other)?;
    decode(send(data_dir, "POST", path, &body)?)
}

fn decode<T: DeserializeOwned>(body: impl Read) -> Result<T, AdminSocketError> {
    Ok(serde_json::from_reader(body).map_err(io::Error::from)?)
}

/// Returns the body of a successful response.
fn send(
    data_dir: &Path,
    method: &str,
    path: &str,
    body: &[u8],
) -> Result<impl Read + use<>, AdminSocketError> {
    let mut socket = connect(data_dir)?;
    socket.set_read_timeout(Some(READ_TIMEOUT))?;

    // With HTTP/1.0 the body is never chunked, and ends with the connection.
    let head = format!(
        "{method} {path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    socket.write_all(&[head.as_bytes(), body].concat())?;

    let mut response = BufReader::new(socket);
    let mut lines = response.by_ref().lines();
    let status = lines.next().transpose()?.unwrap_or_default();
    let Some(status) = status.strip_prefix("HTTP/1.0 ") else {
        return Err(AdminSocketError::Rejected(
            "the running member does not support this command: restart it with this version of kvorum".into(),
        ));
    };
    while lines
        .next()
        .transpose()?
        .is_some_and(|line| !line.is_empty())
    {}

    if status.starts_with('2') {
        return Ok(response);
    }
    let error = decode::<ErrorBody>(response);
    Err(AdminSocketError::Rejected(error.map_or_else(
        |_| format!("the member responded with {status}"),
        |error| error.message,
    )))
}

/// Serves one connection of a trusted user.
pub(super) async fn serve(socket: tokio::io::BufReader<UnixStream>, routes: Router) {
    let connection = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(socket), TowerToHyperService::new(routes));
    if let Err(error) = connection.await {
        tracing::debug!(%error, "admin socket request failed");
    }
}
