//! Minimal blocking HTTP client that works on any stream: TCP, TLS or a Unix socket.

use std::io::{self, Read, Write};

use serde_json::Value;

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// The raw body.
    pub text: String,
    /// The body as JSON, or null.
    pub body: Value,
}

impl Response {
    /// Parses a complete response. A chunked body is not decoded.
    pub fn read(text: &str) -> Self {
        let (head, body) = text.split_once("\r\n\r\n").expect("a head and a body");
        let status = head.split(' ').nth(1).and_then(|word| word.parse().ok());
        Self {
            status: status.expect("a status"),
            head: head.to_owned(),
            text: body.to_owned(),
            body: serde_json::from_str(body).unwrap_or(Value::Null),
        }
    }

    /// Turns any status but 200 into an error with the status line and the body.
    pub fn ok(self) -> io::Result<Self> {
        if self.status == 200 {
            return Ok(self);
        }

        let status_line = self.head.lines().next().unwrap_or_default();
        Err(io::Error::other(format!("{status_line}: {}", self.text)))
    }

    /// The cookie set by the response, if any.
    pub fn cookie(&self) -> Option<&str> {
        let lines = self.head.lines();
        let set = lines.filter_map(|line| line.strip_prefix("Set-Cookie: "));
        set.filter_map(|set| set.split(';').next()).next()
    }
}

/// Sends one request, such as `GET /metrics`, and reads the response until the server closes the stream.
///
/// `headers` are complete lines without their ending. The host is `localhost` unless they name one.
pub fn request(
    mut stream: impl Read + Write,
    method_and_path: &str,
    headers: &[&str],
    body: &str,
) -> io::Result<Response> {
    let has_host = headers.iter().any(|line| line.starts_with("Host:"));
    let host = (!has_host).then_some(&"Host: localhost");
    let lines = headers.iter().chain(host);
    let headers: String = lines.flat_map(|line| [line, "\r\n"]).collect();

    // With HTTP/1.0, the server neither keeps the connection open nor sends chunks.
    let length = body.len();
    let request =
        format!("{method_and_path} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes())?;

    // A server may close a TLS connection without close_notify, so an error after the response is ignored.
    let mut response = Vec::new();
    let ended = stream.read_to_end(&mut response);
    if response.is_empty() {
        ended?;
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    Ok(Response::read(&String::from_utf8_lossy(&response)))
}
