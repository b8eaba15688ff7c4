//! Records what becomes of a client's requests in the table of instances, so that an administrator sees which one fails.

use std::time::Instant;

use kvorum_core::Error;
use kvorum_member::{AuthInfo, MemberHandle, RequiredPermission};
use kvorum_telemetry::clients::instances::{
    AttemptKind, ClientConnection, ErrorCause, Outcome, UnidentifiedReason,
};
use kvorum_telemetry::clients::missing_permission;

use crate::error::{Code, Status};

/// Length at which an error text is truncated, in characters. Some quote the request.
const MESSAGE_CHARS_MAX: usize = 200;
/// Errors that have the code of a client's mistake, but concern the cluster, or have a warning of their own.
const NEUTRAL_ERRORS: [Error; 3] = [
    Error::NoSpace,
    Error::StorageShareReached,
    Error::LeaseShareReached,
];

/// Request of a caller whose identity has been checked.
pub(crate) struct Attempt<'a> {
    pub(crate) connection: &'a ClientConnection,
    pub(crate) caller: &'a AuthInfo,
    /// RPC method, such as `Range`.
    pub(crate) method: &'a str,
    /// `None` for a request that counts neither way.
    pub(crate) kind: Option<AttemptKind>,
}

impl Attempt<'_> {
    /// Records that the request has succeeded at `now`.
    pub(crate) fn succeed(&self, now: Instant) {
        if let Some(user) = self.caller.user_name() {
            let outcome = self.kind.map_or(Outcome::Neutral(None), Outcome::Succeeded);
            self.connection.record(user, outcome, now);
        }
    }

    /// Records that the request has failed. `required` are the permissions that it needs; only a denial uses them.
    pub(crate) fn fail(
        &self,
        handle: &MemberHandle,
        status: &Status,
        required: &[RequiredPermission<'_>],
    ) {
        let Some(user) = self.caller.user_name() else {
            if self.kind.is_some() && *status == Error::UserEmpty.into() {
                self.connection
                    .reject_unidentified(UnidentifiedReason::NoCredentials);
            }
            return;
        };

        let method = self.method.to_owned();
        let cause = match status.code {
            Code::PermissionDenied => Some(ErrorCause::PermissionDenied {
                method,
                missing: missing_permission(&handle.auth().store(), user, required),
            }),
            _ if self.kind.is_some() && is_invalid_request(status) => {
                let message = status.message.chars().filter(|one| !one.is_control());
                let message = message.take(MESSAGE_CHARS_MAX).collect();
                Some(ErrorCause::InvalidRequest { method, message })
            }
            _ => None,
        };

        let outcome = match (self.kind, cause) {
            (Some(kind), Some(cause)) => Outcome::Rejected(kind, cause),
            (_, cause) => Outcome::Neutral(cause),
        };
        self.connection.record(user, outcome, Instant::now());
    }

    /// Records the result of a request that has just completed.
    pub(crate) fn complete(
        &self,
        handle: &MemberHandle,
        error: Option<Error>,
        required: &[RequiredPermission<'_>],
    ) {
        match error {
            None => self.succeed(Instant::now()),
            Some(error) => self.fail(handle, &error.into(), required),
        }
    }
}

/// Returns `true` if the request itself is the cause of an error, rather than the state of the cluster.
fn is_invalid_request(status: &Status) -> bool {
    let is_client_code = matches!(
        status.code,
        Code::InvalidArgument | Code::NotFound | Code::OutOfRange | Code::ResourceExhausted
    );
    // A client whose token is rejected as outdated logs in again, and repeats the request.
    let mut neutral = NEUTRAL_ERRORS.into_iter().chain([Error::AuthOldRevision]);
    is_client_code && !neutral.any(|error| *status == error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_and_shares_are_no_mistakes_of_the_client() {
        for (error, expected) in [
            (Error::RequestTooLarge, true),
            (Error::LeaseNotFound, true),
            (Error::Compacted, true),
            (Error::TooManyKeys, true),
            (Error::NoLeader, false),
            (Error::NotExecuted, false),
            (Error::Timeout, false),
            (Error::MemoryLimit, false),
            (Error::NoSpace, false),
            (Error::Corrupt, false),
            (Error::StorageShareReached, false),
        ] {
            assert_eq!(is_invalid_request(&error.into()), expected, "{error:?}");
        }
    }
}
