//! Calls that tell a lost connection from a refusal.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use tonic::{Code, Response, Status};

use crate::failure::{Failure, describe_status};

/// Time limit of a call. A hash over a large store takes some seconds.
const CALL_TIME: Duration = Duration::from_secs(60);

/// Message by which etcd's clients, too, know that users or roles have changed since the token was issued.
pub(super) const OLD_TOKEN: &str = "etcdserver: revision of auth store is old";

/// Reason for which copying has stopped.
#[derive(Debug)]
pub(super) enum Interruption {
    /// No member answers; another attempt may work.
    Connection(String),
    /// The source has compacted changes that the target lacks.
    Compacted,
    /// It cannot go on.
    Failed(Failure),
}

impl Interruption {
    /// Tells a lost connection or leader from a refusal. A new connection gets a new token, as the old one expires.
    pub(super) fn of(status: &Status) -> Self {
        let text = describe_status(status);
        let is_lost = status.source().is_some()
            || matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Unauthenticated
            )
            || (status.code() == Code::InvalidArgument && status.message() == OLD_TOKEN);
        if is_lost {
            Self::Connection(text)
        } else {
            Self::Failed(Failure::error(text))
        }
    }
}

impl Interruption {
    /// Adds what a refusal means.
    pub(super) fn explain(self, meaning: &str) -> Self {
        match self {
            Self::Failed(failure) => Self::Failed(Failure::new(
                failure.code,
                format!("{meaning} ({})", failure.text),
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
                "the source has compacted its history, before the target had it all: import the source again",
            ),
            Interruption::Failed(failure) => failure,
        }
    }
}

/// Returns the response of a call.
pub(super) async fn call<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Interruption> {
    answer(call)
        .await?
        .map_err(|status| Interruption::of(&status))
}

/// Returns the response of a call, or the status with which the cluster has refused it.
pub(super) async fn answer<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<Result<T, Status>, Interruption> {
    let answer = tokio::time::timeout(CALL_TIME, call).await;
    let answer = answer.map_err(|_| Interruption::Connection("no response in time".to_owned()))?;
    Ok(answer.map(Response::into_inner))
}
