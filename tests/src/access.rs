//! Checks that access is denied, and for the right reason.
//!
//! An attempt that fails in another way, such as a timeout, proves nothing. It is repeated, and after
//! [`WAIT_TIMEOUT`](crate::until::WAIT_TIMEOUT) the test fails with that error. This also covers the moment after a
//! revocation in which a member closes a connection without stating a reason.

use std::fmt::Debug;

use crate::until::{until, until_async};

/// The reason for which a member denies access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The client's certificate is revoked, or the cluster does not know its key or its CA.
    Certificate,
    /// The client's certificate has expired.
    ExpiredCertificate,
    /// A signature is invalid: the client lacks the key of its certificate, or a CA of the same name has issued it.
    Signature,
    /// The member has closed the connection without a reason. Check that it still serves other clients.
    ClosedConnection,
    /// The user is known, and lacks the permission.
    Permission,
    /// The request needs a user, and has none.
    Anonymous,
    /// The user has another password, or none.
    Password,
    /// The token of etcd's API is invalid.
    Token,
    /// The join token is unknown or used.
    JoinToken,
    /// The console's session is invalid.
    Session,
    /// The member's peers reject it, so it has no leader. If it has stopped for that, they reject the commands of its host.
    RejectedMember,
}

impl Denial {
    /// Returns the texts with which the clients of the tests report this denial: rustls, curl, etcdctl and kvorum.
    const fn messages(self) -> &'static [&'static str] {
        match self {
            Self::Certificate => &[
                "CertificateRevoked",
                "CertificateUnknown",
                "UnknownCA",
                "alert certificate revoked",
                "alert certificate unknown",
                "alert unknown ca",
                "the member rejected the client certificate",
                "the peer does not trust the CA of this certificate",
                "was revoked",
                "were revoked",
                "issued by a member that has been removed",
            ],
            Self::ExpiredCertificate => &["CertificateExpired", "alert certificate expired"],
            Self::Signature => &["DecryptError"],
            Self::ClosedConnection => &["UnexpectedEof", "ConnectionReset", "BrokenPipe"],
            Self::Permission => &["permission denied", "only administrators may do this"],
            Self::Anonymous => &["etcdserver: user name is empty"],
            Self::Password => &["authentication failed"],
            Self::Token => &["etcdserver: invalid auth token"],
            Self::JoinToken => &["unknown token", "used token"],
            Self::Session => &["401 Unauthorized"],
            Self::RejectedMember => &[
                "no leader; the request was not executed",
                "the member rejected the client certificate",
            ],
        }
    }

    /// Returns `true` for a success and `false` for this denial. Any other error is returned.
    fn judge<T, E: Debug>(self, result: Result<T, E>) -> Result<bool, String> {
        let Err(error) = result else {
            return Ok(true);
        };

        let text = format!("{error:?}");
        if self.messages().iter().any(|part| text.contains(part)) {
            Ok(false)
        } else {
            Err(format!("expected success or the denial {self:?}: {text}"))
        }
    }
}

/// Returns `true` if the attempt succeeds, and `false` if it fails with this denial.
#[track_caller]
pub fn is_served<T, E: Debug>(denial: Denial, mut attempt: impl FnMut() -> Result<T, E>) -> bool {
    until(|| denial.judge(attempt()))
}

/// Like [`is_served`], for async code.
pub async fn is_served_async<T, E: Debug>(
    denial: Denial,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> bool {
    until_async(async || denial.judge(attempt().await)).await
}

/// Asserts that the attempt fails with this denial.
#[track_caller]
pub fn assert_denied<T, E: Debug>(denial: Denial, attempt: impl FnMut() -> Result<T, E>) {
    assert!(!is_served(denial, attempt), "served; expected {denial:?}");
}

/// Like [`assert_denied`], for async code.
pub async fn assert_denied_async<T, E: Debug>(
    denial: Denial,
    attempt: impl AsyncFnMut() -> Result<T, E>,
) {
    let is_served = is_served_async(denial, attempt).await;
    assert!(!is_served, "served; expected {denial:?}");
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustls::{AlertDescription, CertificateError, Error};

    use super::*;

    #[test]
    fn only_the_expected_error_is_a_denial() {
        let judge = |error: io::Error| Denial::Certificate.judge(Err::<(), _>(error)).ok();
        let alert = |description| io::Error::other(Error::AlertReceived(description));
        assert_eq!(
            judge(alert(AlertDescription::CertificateRevoked)),
            Some(false)
        );

        // The client itself rejects a server of another CA.
        let unknown_server = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        for error in [
            io::ErrorKind::TimedOut.into(),
            io::ErrorKind::ConnectionRefused.into(),
            io::ErrorKind::UnexpectedEof.into(),
            alert(AlertDescription::CertificateExpired),
            io::Error::other(unknown_server),
        ] {
            assert_eq!(judge(error), None);
        }
    }

    #[test]
    fn inconclusive_attempt_is_repeated() {
        let mut results = [Err("timed out"), Ok(())].into_iter();
        let attempt = || results.next().expect("a success is conclusive");
        assert!(is_served(Denial::Permission, attempt));
    }
}
