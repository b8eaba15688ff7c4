//! Errors of changes to the console tables.

/// Reason to reject a change to the console tables.
///
/// A failed setup link redemption stores the error message in the audit log, which is replicated state. Changing a
/// message therefore requires a new rules version, or members of different versions would diverge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsoleError {
    /// A digest, key or hash is invalid, or the operation is only known to later versions.
    #[error("the request is malformed")]
    Malformed,
    /// The user does not exist.
    #[error("there is no such user")]
    NoUser,
    /// The user has no password, and links do not change that.
    #[error(
        "the user signs in by certificate only; to give it a password, delete it and add it again"
    )]
    NoPassword,
    /// The password was changed while the current one was being verified.
    #[error("the password has just been changed")]
    PasswordChanged,
    /// The setup link was used or never existed.
    #[error("the link is unknown: it was used already, or it is not complete")]
    LinkUnknown,
    /// The setup link has expired.
    #[error("the link has expired")]
    LinkExpired,
    /// The setup link is for the first administrator, but one already exists.
    #[error("the link was for the first administrator, and there is one already")]
    LinkNotNeeded,
    /// A record does not have the expected version.
    #[error("the record was changed by another member")]
    RecordChanged,
}
