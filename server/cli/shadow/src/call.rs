//! RPC helpers that distinguish transient failures from rejections.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use kvorum_ctl::Failure;
use kvorum_ctl::extension::describe_status;
use tonic::{Code, Response, Status};

/// Generous, as hashing a large store takes several seconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Error message that etcd's clients also match to detect a token that predates an auth change.
pub(crate) const OLD_TOKEN: &str = "etcdserver: revision of auth store is old";

/// Reason why replication has stopped.
#[derive(Debug)]
pub(crate) enum Interruption {
    /// A cluster is unavailable; a retry may succeed.
    Connection(String),
    /// The source has compacted changes that the target lacks.
    Compacted,
    /// A permanent failure.
    Failed(Failure),
}

impl Interruption {
    /// Classifies a status. Expired and outdated tokens count as transient, as reconnecting gets a new one.
    pub(crate) fn of(status: &Status) -> Self {
        let text = describe_status(status);
        let is_transient = status.source().is_some()
            || matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Unauthenticated
            )
            || (status.code() == Code::InvalidArgument && status.message() == OLD_TOKEN);
        if is_transient {
            Self::Connection(text)
        } else {
            Self::Failed(Failure::error(text))
        }
    }

    /// Adds context to a permanent failure.
    pub(crate) fn context(self, context: &str) -> Self {
        match self {
            Self::Failed(failure) => Self::Failed(Failure::new(
                failure.code,
                format!("{context} ({})", failure.text),
            )),
            other => other,
        }
    }
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<io::Error> for Interruption {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.into())
    }
}

impl From<Interruption> for Failure {
    fn from(interruption: Interruption) -> Self {
        match interruption {
            Interruption::Connection(reason) => Self::error(reason),
            Interruption::Compacted => Self::error(
                "the source compacted its history before the target caught up: import the source again",
            ),
            Interruption::Failed(failure) => failure,
        }
    }
}

/// Awaits a call with a timeout.
pub(crate) async fn call<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Interruption> {
    try_call(call)
        .await?
        .map_err(|status| Interruption::of(&status))
}

/// Awaits a call with a timeout, leaving the interpretation of an error status to the caller.
pub(crate) async fn try_call<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<Result<T, Status>, Interruption> {
    let result = tokio::time::timeout(CALL_TIMEOUT, call).await;
    let result = result.map_err(|_| Interruption::Connection("request timed out".to_owned()))?;
    Ok(result.map(Response::into_inner))
}
