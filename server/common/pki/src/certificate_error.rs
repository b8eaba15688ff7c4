//! Errors of certificate verification. Messages contain the recommended action.

use std::sync::Arc;

use kvorum_types::Timestamp;
use rustls::CertificateError as RustlsError;
use rustls_pki_types::UnixTime;

use crate::validity::unix_time;
use crate::{PublicKeyDigest, Serial, TrustDomain};

/// Reasons why a certificate is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The peer presented no certificate.
    #[error(
        "no certificate presented: pass a client certificate with --cert and --key (`kvorum app add NAME` issues one)"
    )]
    NoCertificate,
    /// The certificate cannot be parsed.
    #[error("failed to parse certificate: {0}")]
    Unreadable(String),
    /// The certificate belongs to another cluster.
    #[error(
        "the certificate belongs to another cluster (trust domain {theirs}, expected {ours}): use a certificate issued \
         by this cluster"
    )]
    WrongTrustDomain {
        /// Trust domain of the certificate.
        theirs: TrustDomain,
        /// Trust domain of this cluster.
        ours: TrustDomain,
    },
    /// The certificate was not signed by a trusted root.
    #[error(
        "the certificate was signed by a CA that this cluster does not trust, or no longer trusts: issue a new one \
         with `kvorum app add NAME`, or for a member with `kvorum member rejoin TOKEN`"
    )]
    UnknownAuthority,
    /// The certificate was signed under a retired root, and the cluster did not record it.
    #[error(
        "the certificate was signed under a retired root CA, and this cluster has no record of it: issue a new one \
         with `kvorum app add NAME`, or for a member with `kvorum member rejoin TOKEN`"
    )]
    NotOnRecord,
    /// The key has no record, and the cluster has ended the access of such keys.
    #[error(
        "this cluster has no record of the certificate, and a revocation, removal or lockout has ended its access: issue \
         a new one with `kvorum app add NAME`"
    )]
    AccessEnded,
    /// The cluster CA has signed the certificate, but its key has no record.
    #[error(
        "this cluster has no record of the certificate's key, which was issued by a copy of the cluster, or after the state \
         that it went back to: if you recognize the client, run the `kvorum access accept` command that `kvorum status` shows"
    )]
    Unrecorded,
    /// A way back has withheld the key.
    #[error(
        "a restore or a recovery has withheld the certificate: if you recognize it, run the `kvorum access accept` command \
         that `kvorum access` shows"
    )]
    Withheld,
    /// A member's certificate was presented as that of a client. Contains its description.
    #[error(
        "{0} is for connections between members: use a client certificate, created by `kvorum app add NAME`"
    )]
    MemberCertificate(String),
    /// The certificate is self-signed, and its key is not that of a declared user with access.
    #[error(
        "no [users] section gives access to the key {0}: add one to the configuration file and reload the service; if it \
         has one, see `kvorum status`"
    )]
    NotDeclared(PublicKeyDigest),
    /// The key is on record, and the certificate names another holder.
    #[error("the certificate names another user or type than the cluster has recorded for its key")]
    WrongHolder,
    /// The certificate has expired.
    #[error(
        "the certificate expired at {} (current time {}): get a new one, from `kvorum app add` or `kvorum admin add` on a \
         member's host if this cluster issued it; if the current time is wrong, correct the clock",
        date(not_after),
        date(time)
    )]
    Expired {
        /// Time of the verification.
        time: UnixTime,
        /// Expiry time.
        not_after: UnixTime,
    },
    /// The certificate is not valid yet.
    #[error(
        "the certificate is not valid before {} (current time {}): one of the clocks is wrong; synchronize it with NTP",
        date(not_before),
        date(time)
    )]
    NotYetValid {
        /// Time of the verification.
        time: UnixTime,
        /// Start of the validity.
        not_before: UnixTime,
    },
    /// The certificate with this serial number was revoked.
    #[error(
        "the certificate {0} was revoked: undo that with `kvorum cert unrevoke {0}`, or issue a new certificate"
    )]
    Revoked(Serial),
    /// A member issued the certificate with this serial number for itself and was then removed from the cluster.
    #[error(
        "the certificate {0} was issued by a member that has been removed from the cluster: issue a new one, for \
         an application with `kvorum app add NAME`, or for a person with `kvorum admin add NAME`"
    )]
    IssuerRemoved(Serial),
    /// All certificates of this user were revoked.
    #[error(
        "all certificates of user {0:?} were revoked: to issue a new one, first run `kvorum cert unrevoke --user NAME`"
    )]
    UserRevoked(String),
    /// The certificate belongs to this cluster, but not to a member. Contains its description.
    #[error(
        "expected a member certificate, got {0}: members connect to each other with the certificate in pki/node.pem"
    )]
    NotMember(String),
    /// The key usage does not allow this purpose.
    #[error("the certificate is not valid for {used_as}: {what}")]
    WrongKeyUsage {
        /// Purpose for which the certificate was presented.
        used_as: &'static str,
        /// Description of the certificate.
        what: String,
    },
    /// The certificate was signed by the cluster CA but contains no valid identity.
    #[error(
        "the certificate contains no identity: {0}; issue a new one with `kvorum app add NAME`"
    )]
    NoIdentity(&'static str),
    /// The chain is invalid.
    #[error("invalid certificate chain: {0}")]
    BrokenChain(String),
    /// The root certificate does not match the pin of the join token.
    #[error("the server's root certificate does not match the pin in the join token")]
    PinMismatch,
}

impl CertificateError {
    /// Returns the error for access that has ended at `not_after`.
    #[must_use]
    pub fn expired(now: Timestamp, not_after: Timestamp) -> Self {
        Self::Expired {
            time: unix_time(now),
            not_after: unix_time(not_after),
        }
    }

    /// Returns `true` if the certificate is revoked or expired. These errors follow the check of its signature, or of the
    /// record of its key, so the name in it is genuine.
    #[must_use]
    pub const fn is_ended_access(&self) -> bool {
        matches!(
            self,
            Self::Expired { .. } | Self::Revoked(_) | Self::UserRevoked(_) | Self::Withheld
        )
    }

    /// Converts to a rustls error, which determines the TLS alert that the peer sees.
    pub(crate) fn into_tls(self) -> rustls::Error {
        rustls::Error::InvalidCertificate(match self {
            Self::NoCertificate => return rustls::Error::NoCertificatesPresented,
            Self::Expired { time, not_after } => RustlsError::ExpiredContext { time, not_after },
            Self::NotYetValid { time, not_before } => {
                RustlsError::NotValidYetContext { time, not_before }
            }
            Self::UnknownAuthority | Self::NotOnRecord => RustlsError::UnknownIssuer,
            Self::Revoked(_) | Self::IssuerRemoved(_) | Self::AccessEnded => RustlsError::Revoked,
            other => RustlsError::Other(rustls::OtherError(Arc::new(other))),
        })
    }
}

fn date(time: &UnixTime) -> Timestamp {
    Timestamp::from_unsigned_s(time.as_secs())
}

/// Describes a certificate error from [`CertificateError::into_tls`] or from rustls.
pub(crate) fn describe(error: &RustlsError) -> String {
    let text = match *error {
        RustlsError::ExpiredContext { time, not_after } => {
            return CertificateError::Expired { time, not_after }.to_string();
        }
        RustlsError::NotValidYetContext { time, not_before } => {
            return CertificateError::NotYetValid { time, not_before }.to_string();
        }
        RustlsError::UnknownIssuer => return CertificateError::UnknownAuthority.to_string(),
        RustlsError::Revoked => {
            "the certificate was revoked: `kvorum cert list` shows the reason, and `kvorum cert unrevoke` undoes it \
             unless its member was removed"
        }
        RustlsError::BadSignature => {
            "invalid certificate signature, or an RSA key shorter than 2,048 bits: issue a new certificate"
        }
        RustlsError::UnsupportedSignatureAlgorithmContext { .. } => {
            "unsupported signature algorithm, such as SHA-1: issue the certificate with SHA-256, SHA-384 or SHA-512"
        }
        RustlsError::Other(ref other) => {
            match other.0.downcast_ref().and_then(describe_webpki_error) {
                Some(description) => description,
                None => return other.0.to_string(),
            }
        }
        ref other => return other.to_string(),
    };
    text.to_owned()
}

/// Describes errors for certificates that other TLS libraries, such as etcd's, accept.
fn describe_webpki_error(error: &webpki::Error) -> Option<&'static str> {
    match error {
        webpki::Error::CaUsedAsEndEntity => Some(
            "the certificate is a CA certificate (CA:TRUE), which may only sign others: issue a client certificate",
        ),
        webpki::Error::UnsupportedCertVersion => Some(
            "X.509 version 1 certificates are not supported: issue a new one with extensions (`openssl x509 -req` \
             requires -extfile for that)",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::RootCertStore;
    use rustls::server::WebPkiClientVerifier;

    use super::*;
    use crate::ca::tests::cluster;
    use crate::crypto_provider::provider;

    #[test]
    fn describes_ca_certificate_used_as_client() {
        let cluster = cluster();
        let root = &cluster.root.certificate;
        let mut roots = RootCertStore::empty();
        roots.add(root.clone()).expect("a root");

        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider())
            .build()
            .expect("a verifier");
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_000_000_000));
        let error = verifier.verify_client_cert(root, &[], now);
        let rustls::Error::InvalidCertificate(error) = error.expect_err("not a client certificate")
        else {
            panic!("expected a certificate error");
        };

        assert!(describe(&error).contains("CA:TRUE"), "{error:?}");
    }
}
