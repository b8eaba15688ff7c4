//! Client certificate authentication, at the handshake and for the lifetime of the connection.

use std::cell::Cell;
use std::net::IpAddr;
use std::sync::Arc;

use kvorum_core::ca::{CaState, KeyRejection};
use kvorum_member::AdminIdentity;
use kvorum_peer::WallClock;
use kvorum_pki::{
    CertificateError, CertificateIdentity, PublicKeyDigest, Serial, TrustStore, Validity,
};
use kvorum_proto::kvorumpb::PresentedKey;
use kvorum_types::Timestamp;
use rustls_pki_types::CertificateDer;
use tokio::sync::watch;

use super::keys_in_use::{KeysInUse, OpenConnection};

/// Client identified by a certificate from the cluster CA.
#[derive(Debug)]
pub struct VerifiedClient {
    identity: CertificateIdentity,
    key: Arc<PresentedKey>,
    chain: Vec<CertificateDer<'static>>,
    /// End of its access as of the last verification. A renewal moves it.
    end: Cell<Timestamp>,
    _connection: OpenConnection,
}

impl VerifiedClient {
    /// Returns the user of the certificate; `None` if it names no user.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.identity.user()
    }

    /// Returns the administrator identity if this is an administrator certificate.
    #[must_use]
    pub fn administrator(&self) -> Option<AdminIdentity> {
        let user = self.user().filter(|_| self.identity.is_admin())?;
        Some(AdminIdentity {
            user: user.to_owned(),
            serial: self.identity.serial.to_string(),
        })
    }

    /// Returns the key, for a later check against the replicated state.
    #[must_use]
    pub const fn key(&self) -> &Arc<PresentedKey> {
        &self.key
    }

    /// Returns an error if the replicated CA state rejects this client. The trust store of [`ClientCertAuthenticator`]
    /// follows that state with a delay, and lacks its revocations by date, so both must be checked.
    #[must_use]
    pub fn revocation_error(&self, replicated: &CaState) -> Option<CertificateError> {
        Some(match replicated.key_rejection(&self.key)? {
            KeyRejection::MemberRemoved(serial) => {
                CertificateError::IssuerRemoved(Serial::from_bytes(&serial))
            }
            KeyRejection::Revoked(serial) => CertificateError::Revoked(Serial::from_bytes(&serial)),
            KeyRejection::UserRevoked => CertificateError::UserRevoked(self.key.user.clone()),
            KeyRejection::Unrecorded => CertificateError::AccessEnded,
            KeyRejection::Undeclared => {
                CertificateError::NotDeclared(PublicKeyDigest(self.identity.key_sha256))
            }
        })
    }
}

/// Reason for rejecting a client certificate.
#[derive(Debug, thiserror::Error)]
pub enum ClientCertError {
    /// The chain is invalid, expired or revoked.
    #[error(transparent)]
    Invalid(#[from] CertificateError),
    /// A member's certificate was presented as a client certificate.
    #[error(
        "{0} is for connections between members: use a client certificate, created by `kvorum app add NAME`"
    )]
    MemberCertificate(String),
}

impl ClientCertError {
    /// Returns `true` if the client's access has ended by date, rather than by a revocation or a lockout.
    #[must_use]
    pub const fn is_expiry(&self) -> bool {
        matches!(self, Self::Invalid(CertificateError::Expired { .. }))
    }
}

/// Verifies client certificates at the handshake and again while the connection is open.
#[derive(Clone, Debug)]
pub struct ClientCertAuthenticator {
    pub(crate) trust: watch::Receiver<Arc<TrustStore>>,
    pub(crate) in_use: KeysInUse,
    pub(crate) clock: WallClock,
}

impl ClientCertAuthenticator {
    /// Returns the digest of each key that was connected in the last day, with the last time at which it was.
    #[must_use]
    pub fn last_connections(&self, now: Timestamp) -> Vec<([u8; 32], Timestamp)> {
        self.in_use.last_connections(now)
    }

    /// Verifies the certificate chain from a handshake with `address`, and returns the client.
    pub fn identify(
        &self,
        chain: &[CertificateDer<'static>],
        address: IpAddr,
    ) -> Result<VerifiedClient, ClientCertError> {
        // First, so that a lockout in between is not taken as known to the verification.
        let first_safe_root = self.trust.borrow().first_safe_root;
        let identity = self.verify(chain)?;
        let now = self.clock.time().now;
        let address = address.to_canonical();

        let validity = Validity::from_certificate(&chain[0]).expect("the leaf was verified");
        let key = PresentedKey {
            sha256: identity.key_sha256.to_vec().into(),
            serial: identity.serial.as_bytes().to_vec().into(),
            user: identity.user().unwrap_or_default().to_owned(),
            issued_unix_s: validity.issued().unix_s(),
            first_safe_root,
            is_declared: identity.is_declared,
        };

        Ok(VerifiedClient {
            key: Arc::new(key),
            _connection: self.in_use.connect(
                identity.key_sha256,
                identity.user().unwrap_or_default(),
                address,
                now,
            ),
            end: Cell::new(identity.not_after),
            chain: chain.to_vec(),
            identity,
        })
    }

    fn verify(
        &self,
        chain: &[CertificateDer<'static>],
    ) -> Result<CertificateIdentity, ClientCertError> {
        let trust = self.trust.borrow().clone();
        let identity = trust.verify_client(chain, self.clock.time().now)?;
        if identity.member_id().is_some() {
            // A peer certificate must not identify a client, because it stays valid long after its member is removed.
            return Err(ClientCertError::MemberCertificate(identity.describe()));
        }

        Ok(identity)
    }

    /// Returns the holder of a rejected chain if that is a revoked or expired certificate of the cluster CA, and `true`
    /// if it has expired. The client has not proven that it has the key.
    #[must_use]
    pub fn ended_client(
        &self,
        chain: &[CertificateDer<'static>],
    ) -> Option<(CertificateIdentity, bool)> {
        let trust = self.trust.borrow().clone();
        trust.ended_client(chain, self.clock.time().now)
    }

    /// Verifies the client of an open connection again.
    pub fn check(&self, client: &VerifiedClient) -> Result<(), ClientCertError> {
        let identity = self.verify(&client.chain)?;
        client.end.set(identity.not_after);
        Ok(())
    }

    /// Returns `true` if the client's access has ended since it was last verified, unless it was extended meanwhile.
    #[must_use]
    pub fn is_past_its_end(&self, client: &VerifiedClient) -> bool {
        client.end.get() < self.clock.time().now.whole_second()
    }

    /// Waits for the trust store to change. Returns `false` if the certificate manager has stopped.
    pub async fn changed(&mut self) -> bool {
        self.trust.changed().await.is_ok()
    }
}
