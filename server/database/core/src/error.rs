//! Errors visible to clients. The API layer maps them to gRPC codes and etcd's exact texts.

use crate::ca_error::CaError;

/// Reason to reject a request. The display text is for logs only; clients receive etcd's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A key is required.
    #[error("key is not provided")]
    EmptyKey,
    /// `ignore_value` or `ignore_lease` on a key that does not exist, or a request operation without content.
    #[error("key not found")]
    KeyNotFound,
    /// `ignore_value` is combined with a value.
    #[error("value is provided")]
    ValueProvided,
    /// `ignore_lease` is combined with a lease.
    #[error("lease is provided")]
    LeaseProvided,
    /// The transaction has more operations than `max_txn_ops`.
    #[error("too many operations in txn request")]
    TooManyOps,
    /// The transaction writes a key twice.
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    /// Sort order or sort target is not in its enum.
    #[error("invalid sort option")]
    InvalidSortOption,
    /// The revision is below the compact revision.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision is above the current one.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// The quota is reached, or a NOSPACE alarm is raised.
    #[error("database space exceeded")]
    NoSpace,
    /// A CORRUPT alarm is raised.
    #[error("corrupt cluster")]
    Corrupt,
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease ID is in use.
    #[error("lease already exists")]
    LeaseExists,
    /// The member ID is in use.
    #[error("member ID already exists")]
    MemberExists,
    /// Another member has this peer URL.
    #[error("peer URL exists")]
    PeerUrlExists,
    /// A peer URL is invalid.
    #[error("given member URLs are invalid")]
    MemberBadUrls,
    /// The cluster has the maximum number of learners.
    #[error("too many learner members in cluster")]
    TooManyLearners,
    /// The change would leave too few voters that have been started.
    #[error("not enough started members")]
    NotEnoughStarted,
    /// The change could lose the quorum, given the currently connected members.
    #[error("unhealthy cluster")]
    Unhealthy,
    /// Only learners can be promoted.
    #[error("can only promote a learner member")]
    MemberNotLearner,
    /// The learner is too far behind the leader's log.
    #[error("can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    /// Learners do not serve this request.
    #[error("rpc not supported for learner")]
    NotForLearner,
    /// Leadership is never transferred to an arbiter.
    #[error("leadership cannot be transferred to an arbiter")]
    TransfereeIsArbiter,
    /// The change would leave only arbiters as voters.
    #[error("only arbiters would remain as voters")]
    OnlyArbitersLeft,
    /// The lease TTL is above 9,000,000,000 s.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// The encoded request exceeds `max_request_bytes`.
    #[error("request is too large")]
    RequestTooLarge,
    /// Too many committed entries are not yet applied, or too many proposals are pending.
    #[error("too many requests")]
    TooManyRequests,
    /// The memory budget for large requests is exhausted.
    #[error("memory limit for large requests reached")]
    MemoryLimit,
    /// The response to a read cannot fit into the memory limit.
    #[error("response exceeds the memory limit")]
    ResponseTooLarge,
    /// A write was applied, but its response could not be built.
    #[error("request was applied, but its response is not available")]
    ResponseOmitted,
    /// Applying a request would take every member too much memory or time.
    #[error("request affects too many keys")]
    TooManyKeys,
    /// Watchers, streams and connections have reached the memory limit.
    #[error("too many watchers")]
    TooManyWatchers,
    /// More leases would not fit into the memory limit of a member.
    #[error("too many leases")]
    TooManyLeases,
    /// The caller's keys have reached its share of the quota or of the key index, and the write would add to them.
    #[error("the application has reached its share of the storage")]
    StorageShareReached,
    /// The caller's leases have reached its share of the memory.
    #[error("the application has reached its share of the leases")]
    LeaseShareReached,
    /// With more keys, the revocation of the lease would not fit into the memory limit of a member.
    #[error("the lease has too many keys")]
    LeaseTooLarge,
    /// The request timed out.
    #[error("request timed out")]
    Timeout,
    /// The leader changed while the request was pending.
    #[error("leader changed")]
    LeaderChanged,
    /// No leader is known.
    #[error("no leader")]
    NoLeader,
    /// No leader is known, and no leader has received the request. It is safe to retry, even if it writes.
    #[error("no leader; the request was not executed")]
    NotExecuted,
    /// Only the leader can serve this request.
    #[error("not leader")]
    NotLeader,
    /// The member is shutting down.
    #[error("server stopped")]
    Stopped,
    /// The cluster version is not set yet.
    #[error("not capable")]
    NotCapable,
    /// Alarm type or action is not in its enum.
    #[error("unknown alarm type or action")]
    UnknownAlarm,
    /// The member does not exist.
    #[error("member not found")]
    MemberNotFound,
    /// The leadership cannot be transferred to this member.
    #[error("bad leader transferee")]
    BadLeaderTransferee,
    /// The leadership transfer timed out.
    #[error("leader transfer took too long")]
    TransferTimeout,
    /// Authentication requires a user `root`.
    #[error("root user does not exist")]
    RootUserNotExist,
    /// Authentication requires that the user `root` has the role `root`.
    #[error("root user does not have root role")]
    RootRoleNotExist,
    /// The user name is in use.
    #[error("user name already exists")]
    UserExists,
    /// The user name is empty, or the client is anonymous while authentication is enabled.
    #[error("user name is empty")]
    UserEmpty,
    /// The user does not exist.
    #[error("user name not found")]
    UserNotFound,
    /// The role name is in use.
    #[error("role name already exists")]
    RoleExists,
    /// The role does not exist.
    #[error("role name not found")]
    RoleNotFound,
    /// The role name is empty.
    #[error("role name is empty")]
    RoleEmpty,
    /// The user does not exist or the password is wrong.
    #[error("authentication failed, invalid user ID or password")]
    AuthFailed,
    /// The user has no password and can only authenticate with a certificate.
    #[error("password was given for no password user")]
    NoPasswordUser,
    /// The grant contains no permission.
    #[error("permission not given")]
    PermissionNotGiven,
    /// The caller lacks a required permission.
    #[error("permission denied")]
    PermissionDenied,
    /// The user does not have this role.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have this permission.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// Authentication is not enabled.
    #[error("authentication is not enabled")]
    AuthNotEnabled,
    /// The token is unknown or expired.
    #[error("invalid auth token")]
    InvalidAuthToken,
    /// The change would remove the user `root` or its role, or the interval of a permission is empty.
    #[error("invalid auth management")]
    InvalidAuthMgmt,
    /// Users or roles have changed since the caller was authenticated.
    #[error("revision of auth store is old")]
    AuthOldRevision,
    /// Error of a change to the CA state.
    #[error(transparent)]
    Ca(#[from] CaError),
}

/// All errors, in the order of their codes in messages between members. Append new ones at the end.
const CODES: [Error; 83] = [
    Error::EmptyKey,
    Error::KeyNotFound,
    Error::ValueProvided,
    Error::LeaseProvided,
    Error::TooManyOps,
    Error::DuplicateKey,
    Error::InvalidSortOption,
    Error::Compacted,
    Error::FutureRevision,
    Error::NoSpace,
    Error::Corrupt,
    Error::LeaseNotFound,
    Error::LeaseExists,
    Error::LeaseTtlTooLarge,
    Error::RequestTooLarge,
    Error::TooManyRequests,
    Error::MemoryLimit,
    Error::Timeout,
    Error::LeaderChanged,
    Error::NoLeader,
    Error::NotLeader,
    Error::Stopped,
    Error::NotCapable,
    Error::UnknownAlarm,
    Error::MemberNotFound,
    Error::BadLeaderTransferee,
    Error::TransferTimeout,
    Error::MemberExists,
    Error::PeerUrlExists,
    Error::MemberBadUrls,
    Error::TooManyLearners,
    Error::NotEnoughStarted,
    Error::Unhealthy,
    Error::MemberNotLearner,
    Error::LearnerNotReady,
    Error::NotForLearner,
    Error::RootUserNotExist,
    Error::RootRoleNotExist,
    Error::UserExists,
    Error::UserEmpty,
    Error::UserNotFound,
    Error::RoleExists,
    Error::RoleNotFound,
    Error::RoleEmpty,
    Error::AuthFailed,
    Error::NoPasswordUser,
    Error::PermissionNotGiven,
    Error::PermissionDenied,
    Error::RoleNotGranted,
    Error::PermissionNotGranted,
    Error::AuthNotEnabled,
    Error::InvalidAuthToken,
    Error::InvalidAuthMgmt,
    Error::AuthOldRevision,
    Error::Ca(CaError::NotInitialized),
    Error::Ca(CaError::Exists),
    Error::Ca(CaError::Malformed),
    Error::Ca(CaError::VersionMismatch),
    Error::Ca(CaError::TokenUnknown),
    Error::Ca(CaError::TokenExpired),
    Error::Ca(CaError::TokenUsed),
    Error::Ca(CaError::TokenRole),
    Error::Ca(CaError::TooMany),
    Error::Ca(CaError::NotRevoked),
    Error::Ca(CaError::RotationInProgress),
    Error::Ca(CaError::NoRotation),
    Error::Ca(CaError::RotationNotReady),
    Error::Ca(CaError::MemberRemoved),
    Error::Ca(CaError::UserRevoked),
    Error::Ca(CaError::LockoutInProgress),
    Error::Ca(CaError::SecretDisabled),
    Error::Ca(CaError::NameBarred),
    Error::NotExecuted,
    Error::TransfereeIsArbiter,
    Error::OnlyArbitersLeft,
    Error::ResponseTooLarge,
    Error::ResponseOmitted,
    Error::TooManyKeys,
    Error::TooManyWatchers,
    Error::TooManyLeases,
    Error::StorageShareReached,
    Error::LeaseShareReached,
    Error::LeaseTooLarge,
];

impl Error {
    /// Returns `true` if the same request may succeed later, without any change by the caller.
    #[must_use]
    pub const fn is_temporary(self) -> bool {
        matches!(
            self,
            Self::Timeout
                | Self::NoLeader
                | Self::NotExecuted
                | Self::LeaderChanged
                | Self::NotLeader
                | Self::Stopped
                | Self::TooManyRequests
                | Self::Unhealthy
        )
    }

    /// Returns the code used in messages between members.
    #[must_use]
    pub fn code(self) -> u32 {
        let position = CODES.iter().position(|e| *e == self);
        position
            .and_then(|p| u32::try_from(p).ok())
            .unwrap_or(u32::MAX)
    }

    /// Returns the error for a code. A code that only newer versions know becomes `Timeout`.
    #[must_use]
    pub fn from_code(code: u32) -> Self {
        let position = usize::try_from(code).unwrap_or(usize::MAX);
        CODES.get(position).copied().unwrap_or(Self::Timeout)
    }
}
