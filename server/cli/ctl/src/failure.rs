//! Errors of a command, with etcdctl's exit codes.

use std::fmt::{self, Display};
use std::io;

use tonic::{Code, Status};

/// The command failed.
pub(crate) const ERROR: u8 = 1;
/// A lease command failed, or authentication failed.
pub(crate) const BAD_CONNECTION: u8 = 2;
/// Standard input of `txn` or `watch -i` is invalid.
pub(crate) const INVALID_INPUT: u8 = 3;
/// An option has an unsupported value.
pub(crate) const BAD_FEATURE: u8 = 4;
/// The server canceled a watch, or a snapshot was interrupted.
pub(crate) const INTERRUPTED: u8 = 5;
/// Arguments are missing or conflicting.
pub(crate) const BAD_ARGS: u8 = 128;

/// A command error with its exit code.
#[derive(Clone, Debug)]
pub struct Failure {
    pub code: u8,
    /// Message printed after `Error: `; empty if the error has already been reported.
    pub text: String,
    /// True if another attempt, perhaps on another member, may succeed. A write may have been executed nevertheless.
    pub is_transient: bool,
}

impl Failure {
    pub fn new(code: u8, text: impl Display) -> Self {
        let text = text.to_string();
        Self {
            code,
            text,
            is_transient: false,
        }
    }

    pub fn error(text: impl Display) -> Self {
        Self::new(ERROR, text)
    }

    pub fn bad_args(text: impl Display) -> Self {
        Self::new(BAD_ARGS, text)
    }

    /// Creates an error that another attempt may not have.
    pub(crate) fn transient(text: impl Display) -> Self {
        Self {
            is_transient: true,
            ..Self::error(text)
        }
    }

    pub(crate) fn timeout() -> Self {
        Self::transient("context deadline exceeded")
    }

    /// Returns the same error with another exit code.
    pub fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Failure {}

/// A broken pipe is not an error: the reader has closed standard output early.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::new(0, ""),
            _ => Self::error(error),
        }
    }
}

/// Returns `true` for a status that a restart, an election or an expired token causes.
pub(crate) fn is_transient(status: &Status) -> bool {
    // etcd's clients can recognize these only by their text. The election service sends all errors without a code.
    const MESSAGES: [&str; 6] = [
        "context canceled",
        "etcdserver: invalid auth token",
        "etcdserver: leader changed",
        "etcdserver: no leader",
        "etcdserver: revision of auth store is old",
        "etcdserver: server stopped",
    ];
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
        || MESSAGES.contains(&status.message())
}

/// Formats a gRPC status as etcdctl does, which omits the code for etcd's own errors.
pub(crate) fn describe_status(status: &Status) -> String {
    let text = status.message();
    if text.starts_with("etcdserver: ") {
        return text.to_owned();
    }
    let code = match status.code() {
        Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    };
    format!("rpc error: code = {code} desc = {text}")
}
