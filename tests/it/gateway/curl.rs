//! `curl` as an HTTP client, for complete responses and line-by-line streams.

use std::{
    io::{BufRead, BufReader, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
};

use kvorum_tests::member::Member;
use kvorum_tests::skip::program_or_skip;

/// Much longer than any request takes, even after 20 s in the queue of large requests, so reaching it indicates a hang.
const TIMEOUT_S: &str = "90";

/// An HTTP response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) status: u16,
    /// Sorted, without Date and Content-Length.
    pub(super) headers: Vec<String>,
    pub(super) body: String,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let lines = self.headers.iter();
        lines
            .filter_map(|line| line.split_once(": "))
            .find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value))
    }
}

/// Sends requests by running `curl`.
pub(super) struct Curl;

impl Curl {
    /// Returns `true`, after reporting a skip, if curl is not installed.
    pub(super) fn is_missing() -> bool {
        program_or_skip("curl").is_none()
    }

    pub(super) fn post(server: &Member, path: &str, body: &str) -> Response {
        Self::request(server, path, &["--data-binary", body])
    }

    pub(super) fn get(server: &Member, path: &str) -> Response {
        Self::request(server, path, &[])
    }

    /// Sends a request with additional curl options.
    pub(super) fn request(server: &Member, path: &str, options: &[&str]) -> Response {
        let output = command(server, path)
            .args(options)
            .output()
            .expect("curl is installed");
        parse(&String::from_utf8_lossy(&output.stdout))
    }

    /// Posts a body that is too large for a command-line argument.
    pub(super) fn post_large(server: &Member, path: &str, body: &[u8]) -> Response {
        let mut child = command(server, path)
            .args(["--data-binary", "@-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("curl is installed");
        let mut input = child.stdin.take().expect("piped");

        // The server may reject the request before it has read the whole body.
        let _ = input.write_all(body);
        drop(input);
        let output = child.wait_with_output().expect("curl exits");
        parse(&String::from_utf8_lossy(&output.stdout))
    }

    /// Opens a stream with `body` as the complete request.
    pub(super) fn stream(server: &Member, path: &str, body: &str) -> Stream {
        Self::stream_with(server, path, &["--data-binary", body])
    }

    pub(super) fn stream_with(server: &Member, path: &str, options: &[&str]) -> Stream {
        let mut child = command(server, path)
            .arg("-N")
            .args(options)
            .stdout(Stdio::piped())
            .spawn()
            .expect("curl is installed");
        let lines = BufReader::new(child.stdout.take().expect("piped"));
        Stream { child, lines }
    }
}

fn command(server: &Member, path: &str) -> Command {
    let mut command = Command::new("curl");
    command
        .args([
            "--disable",
            "--noproxy",
            "*",
            "-s",
            "-i",
            "--max-time",
            TIMEOUT_S,
        ])
        .arg(format!("{}{path}", server.url()));
    command
}

/// Parses the output of `curl -i`.
fn parse(printed: &str) -> Response {
    let mut rest = printed;
    loop {
        let (head, body) = rest.split_once("\r\n\r\n").unwrap_or((rest, ""));
        let mut lines = head.split("\r\n");
        let status = lines
            .next()
            .and_then(|line| line.split(' ').nth(1))
            .and_then(|status| status.parse().ok())
            .unwrap_or(0);
        if status == 100 {
            rest = body;
            continue;
        }

        return Response {
            status,
            headers: headers(lines),
            body: body.to_owned(),
        };
    }
}

fn headers<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut headers: Vec<String> = lines
        .filter(|line| !line.starts_with("Date:") && !line.starts_with("Content-Length:"))
        .map(str::to_owned)
        .collect();
    headers.sort();
    headers
}

/// An open stream; dropping it kills curl.
pub(super) struct Stream {
    child: Child,
    lines: BufReader<ChildStdout>,
}

impl Stream {
    /// Reads the status and headers, which arrive with the first line of the body.
    pub(super) fn head(&mut self) -> Response {
        let mut head = String::new();
        while let Some(line) = self.line() {
            if line.is_empty() {
                break;
            }
            head.push_str(&line);
            head.push_str("\r\n");
        }
        parse(&(head + "\r\n"))
    }

    /// Returns the next line, or `None` at the end of the stream.
    pub(super) fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        let count = self.lines.read_line(&mut line).expect("curl writes text");
        (count > 0).then(|| line.trim_end().to_owned())
    }

    /// Returns the remaining lines, up to curl's exit.
    pub(super) fn rest(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.line()).collect()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        self.child.wait().expect("the child can be reaped");
    }
}
