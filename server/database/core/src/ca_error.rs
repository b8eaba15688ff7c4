//! Errors of changes to the CA state.

/// Reason to reject a change of the CA state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaError {
    /// The cluster has no CA, or uses an external one.
    #[error("this cluster has no built-in certificate authority")]
    NotInitialized,
    /// The cluster already has a CA.
    #[error("this cluster already has a certificate authority")]
    Exists,
    /// A field is missing, too long or invalid.
    #[error("a request field is missing, too long, or invalid")]
    Malformed,
    /// Roots, issuer or rotation have changed since the request was made.
    #[error("the certificate authority was modified concurrently; try again")]
    VersionMismatch,
    /// The token was never created, was revoked or was purged.
    #[error("unknown token: not issued by this cluster, revoked, or purged; create a new one")]
    TokenUnknown,
    /// The token has expired.
    #[error("expired token: create a new one")]
    TokenExpired,
    /// The token was redeemed with another key.
    #[error("used token: another host has already redeemed it; create a new one")]
    TokenUsed,
    /// The token was created for another role.
    #[error("wrong role: this token was created for a different role")]
    TokenRole,
    /// The maximum number of tokens, certificates or revocations is reached.
    #[error("limit of stored tokens, certificates or revocations reached")]
    TooMany,
    /// The certificate or user to reinstate is not revoked.
    #[error("revocation not found")]
    NotRevoked,
    /// The revocation cannot be undone, as the certificate was issued by a removed member for itself.
    #[error("this certificate is permanently revoked because its member was removed")]
    MemberRemoved,
    /// The revocation cannot be undone, as the key would open the account of a later user of that name.
    #[error(
        "this certificate is permanently revoked because its user was deleted or its member removed; issue a new one \
         with `kvorum app add` or `kvorum admin add`"
    )]
    UserDeleted,
    /// The key, or the one whose holder requests a renewal, was revoked or locked out.
    #[error("this key was revoked; generate a new one")]
    KeyRevoked,
    /// The key is on record for another user, type or series.
    #[error("this key already has a certificate of another holder; generate a new one")]
    KeyInUse,
    /// Another rotation is in progress.
    #[error("a rotation is already in progress")]
    RotationInProgress,
    /// No rotation is in progress.
    #[error("no rotation is in progress")]
    NoRotation,
    /// The user is revoked.
    #[error(
        "this user was revoked; to allow the name again, run `kvorum cert unrevoke --user NAME`"
    )]
    UserRevoked,
    /// The certificate with which the request was sent is no longer accepted.
    #[error("the certificate of this request was revoked or locked out")]
    RequesterRejected,
    /// Members still need the old root.
    #[error("the rotation is still waiting for members")]
    RotationNotReady,
    /// Nothing is granted while a stolen host is being locked out.
    #[error("a compromised member is being locked out; try again in a few seconds")]
    LockoutInProgress,
    /// A stolen host may have had the bootstrap secret.
    #[error(
        "this bootstrap secret was disabled when a compromised member was removed; put a new one on all hosts"
    )]
    SecretDisabled,
    /// An administrator has removed the member of this name.
    #[error("an administrator has removed the member of this name")]
    NameBarred,
    /// The configuration file alone decides on the rights and the key of a declared user.
    #[error(
        "this user, role or key belongs to a [users] section of the configuration file: change it there, and reload the \
         service"
    )]
    Declared,
    /// All observers would get the permission.
    #[error("the observer role cannot have permissions: grant the user another role")]
    ObserverRole,
}
