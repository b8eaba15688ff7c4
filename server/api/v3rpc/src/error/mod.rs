//! gRPC status codes and etcd's exact error texts. No other module defines them.
//!
//! Clients identify errors by their text, so every text here is part of the API. etcd sends two of its errors without
//! their code, as `Unknown`, and so does this server.

mod trust;

use std::borrow::Cow;

use kvorum_core::Error;
use kvorum_member::{MembershipError, SnapshotError};
pub use tonic::Code;

/// Error as sent to a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    /// gRPC status code.
    pub code: Code,
    /// Error text, without percent-encoding.
    pub message: Cow<'static, str>,
}

impl Status {
    /// Creates a status with any code and text.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    pub(crate) fn internal(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Internal, message)
    }

    pub(crate) fn unimplemented(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Unimplemented, message)
    }

    /// The client's deadline has passed. The text is gRPC's, without etcd's prefix.
    pub(crate) const fn deadline_exceeded() -> Self {
        Self::from_static(Code::DeadlineExceeded, "context deadline exceeded")
    }

    /// The client has reset the stream or closed the connection.
    pub(crate) const fn canceled() -> Self {
        Self::from_static(Code::Cancelled, "context canceled")
    }

    /// Converts an error of a lock or election. etcd's service calls etcd's own client there, which drops the code.
    pub(crate) fn without_code(error: Error) -> Self {
        Self {
            code: Code::Unknown,
            ..error.into()
        }
    }

    const fn from_static(code: Code, message: &'static str) -> Self {
        Self {
            code,
            message: Cow::Borrowed(message),
        }
    }
}

/// Errors that etcd's services raise themselves.
#[rustfmt::skip]
impl Status {
    pub(crate) const WATCH_CANCELED: Self = Self::from_static(Code::Cancelled, "etcdserver: watch canceled");
    pub(crate) const INVALID_CLIENT_API_VERSION: Self = Self::from_static(Code::InvalidArgument, "etcdserver: invalid client api version");
    /// The key of a lock was deleted together with its lease.
    pub(crate) const SESSION_EXPIRED: Self = Self::from_static(Code::Unknown, "mutex: session is expired");
    pub(crate) const NO_LEADER_KEY: Self = Self::from_static(Code::Unknown, "\"leader\" field must be provided");
    pub(crate) const NO_ELECTED_LEADER: Self = Self::from_static(Code::Unknown, "election: no leader");
    pub(crate) const NOT_ELECTED: Self = Self::from_static(Code::Unknown, "election: not leader");
    pub(crate) const UNKNOWN_ACTION: Self = Self::from_static(Code::Unknown, "etcdserver: unknown method");
    pub(crate) const DOWNGRADE_FORMAT: Self = Self::from_static(Code::InvalidArgument, "etcdserver: wrong downgrade target version format");
    pub(crate) const DOWNGRADE_TARGET: Self = Self::from_static(Code::InvalidArgument, "etcdserver: invalid downgrade target version");
}

impl From<Status> for tonic::Status {
    fn from(status: Status) -> Self {
        Self::new(status.code, status.message)
    }
}

impl From<tonic::Status> for Status {
    fn from(status: tonic::Status) -> Self {
        Self::new(status.code(), status.message().to_owned())
    }
}

#[rustfmt::skip]
impl From<Error> for Status {
    fn from(error: Error) -> Self {
        use Code::{
            DataLoss, FailedPrecondition, InvalidArgument, NotFound, OutOfRange, PermissionDenied, ResourceExhausted,
            Unauthenticated, Unavailable, Unknown,
        };

        let (code, text) = match error {
            Error::EmptyKey => (InvalidArgument, "etcdserver: key is not provided"),
            Error::KeyNotFound => (InvalidArgument, "etcdserver: key not found"),
            Error::ValueProvided => (InvalidArgument, "etcdserver: value is provided"),
            Error::LeaseProvided => (InvalidArgument, "etcdserver: lease is provided"),
            Error::TooManyOps => (InvalidArgument, "etcdserver: too many operations in txn request"),
            Error::DuplicateKey => (InvalidArgument, "etcdserver: duplicate key given in txn request"),
            Error::InvalidSortOption => (InvalidArgument, "etcdserver: invalid sort option"),
            Error::Compacted => (OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
            Error::FutureRevision => (OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
            Error::NoSpace => (ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
            Error::Corrupt => (DataLoss, "etcdserver: corrupt cluster"),
            Error::LeaseNotFound => (NotFound, "etcdserver: requested lease not found"),
            Error::LeaseExists => (FailedPrecondition, "etcdserver: lease already exists"),
            Error::LeaseTtlTooLarge => (OutOfRange, "etcdserver: too large lease TTL"),
            Error::RequestTooLarge => (InvalidArgument, "etcdserver: request is too large"),
            // Missing in etcd's own mapping, so these two are sent without a code.
            Error::TooManyRequests => (Unknown, "etcdserver: too many requests"),
            Error::NotEnoughStarted => (Unknown, "etcdserver: re-configuration failed due to not enough started members"),
            // etcd's clients retry reads automatically only on this code.
            Error::MemoryLimit => (Unavailable, MEMORY_LIMIT_TEXT),
            Error::ResponseTooLarge => (ResourceExhausted, "kvorum: the response does not fit into the member's memory-limit: paginate with a limit"),
            // No client may take this code for a rejection, or retry after it.
            Error::ResponseOmitted => (Unknown, "kvorum: the request was applied, but its response does not fit into the member's memory, or has been compacted: read the keys separately"),
            Error::TooManyKeys => (ResourceExhausted, "kvorum: the request deletes, copies or compares too many keys at once, and was not executed: split it into smaller ranges, or delete a prefix in batches with `kvorum keys delete-prefix PREFIX`"),
            Error::TooManyWatchers => (ResourceExhausted, "kvorum: too many watchers for the member's memory-limit: cancel unused watchers, or raise it"),
            Error::TooManyLeases => (ResourceExhausted, "kvorum: too many leases for the member's memory-limit: revoke unused leases, or share one among many keys"),
            Error::StorageShareReached => (ResourceExhausted, "kvorum: this application has reached its share of the storage, and the rest is reserved for other applications: delete some of its keys (`kvorum status` names the limit to raise)"),
            Error::LeaseShareReached => (ResourceExhausted, "kvorum: this application has reached its share of the leases, and the rest is reserved for other applications: revoke unused leases, or share one among many keys"),
            Error::LeaseTooLarge => (ResourceExhausted, "kvorum: this lease has as many keys as can expire at once within the member's memory-limit: delete some of them, or attach new keys to another lease"),
            Error::Timeout => (Unavailable, "etcdserver: request timed out"),
            Error::LeaderChanged => (Unavailable, "etcdserver: leader changed"),
            Error::NoLeader => (Unavailable, "etcdserver: no leader"),
            // clientv3 retries a write after this code, but not after `Unavailable`. etcd uses it in the same
            // situation.
            Error::NotExecuted => (Code::DeadlineExceeded, "kvorum: no leader; the request was not executed"),
            Error::NotLeader => (FailedPrecondition, "etcdserver: not leader"),
            Error::Stopped => (Unavailable, "etcdserver: server stopped"),
            Error::NotCapable => (FailedPrecondition, "etcdserver: not capable"),
            Error::UnknownAlarm => (InvalidArgument, "kvorum: alarm types are NONE, NOSPACE and CORRUPT, actions GET, ACTIVATE and DEACTIVATE"),
            Error::MemberNotFound => (NotFound, "etcdserver: member not found"),
            Error::MemberExists => (FailedPrecondition, "etcdserver: member ID already exist"),
            Error::PeerUrlExists => (FailedPrecondition, "etcdserver: Peer URLs already exists"),
            Error::MemberBadUrls => (InvalidArgument, "etcdserver: given member URLs are invalid"),
            Error::TooManyLearners => (FailedPrecondition, "etcdserver: too many learner members in cluster"),
            Error::Unhealthy => (Unavailable, "etcdserver: unhealthy cluster"),
            Error::MemberNotLearner => (FailedPrecondition, "etcdserver: can only promote a learner member"),
            Error::LearnerNotReady => (FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader"),
            Error::NotForLearner => (FailedPrecondition, "etcdserver: rpc not supported for learner"),
            Error::BadLeaderTransferee => (FailedPrecondition, "etcdserver: bad leader transferee"),
            Error::TransfereeIsArbiter => (FailedPrecondition, "kvorum: leadership cannot be transferred to an arbiter: choose another voter"),
            Error::OnlyArbitersLeft => (FailedPrecondition, "kvorum: only arbiters would remain as voters, and they serve no clients: add another member first"),
            Error::RootUserNotExist => (FailedPrecondition, "etcdserver: root user does not exist"),
            Error::RootRoleNotExist => (FailedPrecondition, "etcdserver: root user does not have root role"),
            Error::UserExists => (FailedPrecondition, "etcdserver: user name already exists"),
            Error::UserEmpty => (InvalidArgument, "etcdserver: user name is empty"),
            Error::UserNotFound => (FailedPrecondition, "etcdserver: user name not found"),
            Error::RoleExists => (FailedPrecondition, "etcdserver: role name already exists"),
            Error::RoleNotFound => (FailedPrecondition, "etcdserver: role name not found"),
            Error::RoleEmpty => (InvalidArgument, "etcdserver: role name is empty"),
            Error::AuthFailed => (InvalidArgument, "etcdserver: authentication failed, invalid user ID or password"),
            Error::PermissionNotGiven => (InvalidArgument, "etcdserver: permission not given"),
            Error::RoleNotGranted => (FailedPrecondition, "etcdserver: role is not granted to the user"),
            Error::PermissionNotGranted => (FailedPrecondition, "etcdserver: permission is not granted to the role"),
            Error::AuthNotEnabled => (FailedPrecondition, "etcdserver: authentication is not enabled"),
            Error::InvalidAuthToken => (Unauthenticated, "etcdserver: invalid auth token"),
            Error::InvalidAuthMgmt => (InvalidArgument, "etcdserver: invalid auth management"),
            Error::AuthOldRevision => (InvalidArgument, "etcdserver: revision of auth store is old"),
            // etcd returns this text without a code.
            Error::NoPasswordUser => (Unknown, "auth: authentication failed, password was given for no password user"),
            Error::PermissionDenied => (PermissionDenied, "etcdserver: permission denied"),
            Error::TransferTimeout => (Unknown, "etcdserver: request timed out, leader transfer took too long"),
            Error::Ca(error) => return error.into(),
        };
        Self::from_static(code, text)
    }
}

/// etcd has no such errors: its snapshots need no free disk space.
impl From<SnapshotError> for Status {
    fn from(error: SnapshotError) -> Self {
        let code = match error {
            SnapshotError::Rejected(error) => return error.into(),
            SnapshotError::Blocked(_) | SnapshotError::DiskFull { .. } => Code::ResourceExhausted,
            SnapshotError::FlushTimeout => Code::Unavailable,
            SnapshotError::Canceled => Code::Cancelled,
            SnapshotError::Storage(_) => Code::Internal,
        };
        Self::new(code, format!("kvorum: {error}"))
    }
}

/// etcd has no error for a URL that is well-formed but unusable.
impl From<MembershipError> for Status {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Rejected(error) => error.into(),
            MembershipError::Url { .. } => {
                Self::new(Code::InvalidArgument, format!("kvorum: {error}"))
            }
        }
    }
}

const MEMORY_LIMIT_TEXT: &str = "kvorum: too many concurrent large requests: retry, or paginate with a limit \
                                 (an operator can raise memory-limit)";

#[cfg(test)]
mod tests;
