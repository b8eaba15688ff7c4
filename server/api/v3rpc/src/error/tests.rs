//! All errors that etcd defines, with their wire codes. Clients match them by text, so this server must send no others
//! with etcd's prefix.

use kvorum_core::Error;

use super::{Code, Status};
use crate::limits::limit_error::ClientLimitError;

const ETCD: &str = "\
InvalidArgument key is not provided
InvalidArgument key not found
InvalidArgument value is provided
InvalidArgument lease is provided
InvalidArgument too many operations in txn request
InvalidArgument duplicate key given in txn request
InvalidArgument invalid client api version
InvalidArgument invalid sort option
OutOfRange mvcc: required revision has been compacted
OutOfRange mvcc: required revision is a future revision
ResourceExhausted mvcc: database space exceeded
NotFound requested lease not found
FailedPrecondition lease already exists
OutOfRange too large lease TTL
Cancelled watch canceled
FailedPrecondition member ID already exist
FailedPrecondition Peer URLs already exists
Unknown re-configuration failed due to not enough started members
InvalidArgument given member URLs are invalid
NotFound member not found
FailedPrecondition can only promote a learner member
FailedPrecondition can only promote a learner member which is in sync with leader
FailedPrecondition too many learner members in cluster
FailedPrecondition cluster ID mismatch
InvalidArgument request is too large
Unknown too many requests
FailedPrecondition root user does not exist
FailedPrecondition root user does not have root role
FailedPrecondition user name already exists
InvalidArgument user name is empty
FailedPrecondition user name not found
FailedPrecondition role name already exists
FailedPrecondition role name not found
InvalidArgument role name is empty
InvalidArgument authentication failed, invalid user ID or password
InvalidArgument permission not given
PermissionDenied permission denied
FailedPrecondition role is not granted to the user
FailedPrecondition permission is not granted to the role
FailedPrecondition authentication is not enabled
Unauthenticated invalid auth token
InvalidArgument invalid auth management
InvalidArgument revision of auth store is old
Unavailable no leader
FailedPrecondition not leader
Unavailable leader changed
FailedPrecondition not capable
Unavailable server stopped
Unavailable request timed out
Unavailable request timed out, possibly due to previous leader failure
Unavailable request timed out, possibly due to connection lost
Unavailable request timed out, waiting for the applied index took too long
Unavailable unhealthy cluster
DataLoss corrupt cluster
FailedPrecondition rpc not supported for learner
FailedPrecondition bad leader transferee
InvalidArgument wrong downgrade target version format
InvalidArgument invalid downgrade target version
FailedPrecondition cluster version not found during downgrade
FailedPrecondition cluster has a downgrade job in progress
FailedPrecondition no inflight downgrade job
Cancelled request canceled
DeadlineExceeded context deadline exceeded";

/// Texts that etcd sends without defining an error.
const UNDEFINED: [&str; 2] = [
    "auth: authentication failed, password was given for no password user",
    "etcdserver: request timed out, leader transfer took too long",
];

#[test]
fn errors_match_etcd_or_use_own_prefix() {
    assert_eq!(ETCD.lines().count(), 63);
    // Unknown codes map to a timeout.
    let errors = (0..1000).map(|code| Status::from(Error::from_code(code)));
    let raised = [
        Status::WATCH_CANCELED,
        Status::INVALID_CLIENT_API_VERSION,
        Status::DOWNGRADE_FORMAT,
        Status::DOWNGRADE_TARGET,
    ];
    for Status { code, message } in errors.chain(raised) {
        let (origin, text) = message.split_once(": ").expect("an origin");
        let line = format!("{code:?} {text}");
        let is_known = origin == "etcdserver" && ETCD.lines().any(|known| known == line);
        assert!(
            is_known || origin == "kvorum" || UNDEFINED.contains(&&*message),
            "{line}"
        );
    }
}

#[test]
fn manual_lists_each_limit() {
    let page = include_str!("../../../../../assets/manual/limits.md");
    let quotes = Vec::from_iter(page.split('`').skip(1).step_by(2));

    let of_member = (0..u32::from(u8::MAX)).map(|code| Status::from(Error::from_code(code)));
    let of_client = [
        ClientLimitError::OpenStreams(1),
        ClientLimitError::CallMemory,
        ClientLimitError::Memory,
    ];
    // The limits of the CA concern administrators.
    let of_ca = Status::from(Error::Ca(kvorum_core::ca::CaError::TooMany));

    let limits =
        of_member.filter(|status| status.code == Code::ResourceExhausted && *status != of_ca);
    for status in limits.chain(of_client.map(Status::from)) {
        let is_quoted = |quote: &&str| quote.contains(' ') && status.message.contains(quote);
        assert!(quotes.iter().any(is_quoted), "{}", status.message);
    }
}
