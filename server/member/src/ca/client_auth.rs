//! Authentication of clients by certificate, at the handshake and during the connection.

use std::net::SocketAddr;
use std::sync::Arc;

use kvorum_core::Error;
use kvorum_core::auth::AuthInfo;
use kvorum_core::ca::{CaError, CaState};
use kvorum_pki::{CertificateError, CertificateIdentity, TrustStore, Validity};
use rustls_pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::StartHandshake;

use super::seen_certificates::SeenCertificates;
use crate::clocks::wall::WallClock;
use crate::handle::MemberHandle;
use crate::net::connection_info::AdminIdentity;

/// Client identified by its certificate of the cluster CA.
#[derive(Clone, Debug)]
pub struct VerifiedClient {
    identity: CertificateIdentity,
    chain: Vec<CertificateDer<'static>>,
}

impl VerifiedClient {
    /// Returns the user of the certificate; `None` if it names no user.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.identity.user()
    }

    /// Returns the administrator, if the certificate is one's.
    #[must_use]
    pub fn administrator(&self) -> Option<AdminIdentity> {
        let user = self.user().filter(|_| self.identity.is_admin())?;
        Some(AdminIdentity {
            user: user.to_owned(),
            serial: self.identity.serial.to_string(),
        })
    }

    /// Returns the reason if the replicated state has revoked this client. [`ClientCertAuthenticator`] gives the same reason
    /// a moment later, and either may be asked first.
    #[must_use]
    pub fn denied(&self, replicated: &CaState) -> Option<CertificateError> {
        let serial = &self.identity.serial;
        if replicated.is_issued_by_removed_member(serial.as_bytes()) {
            return Some(CertificateError::IssuerRemoved(serial.clone()));
        }
        if replicated.is_serial_revoked(serial.as_bytes()) {
            return Some(CertificateError::Revoked(serial.clone()));
        }

        let user = self
            .user()
            .filter(|user| replicated.is_user_revoked(user))?;
        Some(CertificateError::UserRevoked(user.to_owned()))
    }
}

/// Verifies client certificates at the handshake and again while the connection is open.
#[derive(Clone, Debug)]
pub struct ClientCertAuthenticator {
    pub(super) trust: watch::Receiver<Arc<TrustStore>>,
    pub(super) seen: SeenCertificates,
    pub(super) clock: WallClock,
}

impl ClientCertAuthenticator {
    /// Records that a client still uses this certificate, and returns the reason if it has expired.
    pub fn check_expiry(&self, client: &VerifiedClient) -> Option<&'static str> {
        let now_s = self.clock.time().now_s();
        self.seen
            .note_connection(client.identity.serial.as_bytes(), now_s);
        (client.identity.not_after_unix < now_s)
            .then_some("the certificate of this connection expired")
    }

    /// Verifies the certificate chain of a handshake and returns its client. The error is a text for the log.
    pub fn identify(&self, chain: &[CertificateDer<'static>]) -> Result<VerifiedClient, String> {
        let client = self.verify(chain)?;
        self.seen
            .note_handshake(client.identity.serial.as_bytes(), self.clock.time().now_s());
        Ok(client)
    }

    fn verify(&self, chain: &[CertificateDer<'static>]) -> Result<VerifiedClient, String> {
        let trust = self.trust.borrow().clone();
        let identity = trust.verify_client(chain, self.clock.time().now_s());
        let identity = identity.map_err(|refused| refused.to_string())?;
        if identity.member_id().is_some() {
            // Peer certificates do not identify clients: a removed member keeps its own for a long time.
            return Err(format!(
                "{} is for connections between members: use a client certificate, created by `kvorum cert client NAME`",
                identity.describe()
            ));
        }

        Ok(VerifiedClient {
            identity,
            chain: chain.to_vec(),
        })
    }

    /// Verifies the certificate of an open connection again. The error is the reason if it is no longer accepted.
    pub fn check(&self, client: &VerifiedClient) -> Result<(), String> {
        self.verify(&client.chain).map(drop)
    }

    /// Waits until the trust store changes. Returns `false` if it no longer can.
    pub async fn changed(&mut self) -> bool {
        self.trust.changed().await.is_ok()
    }
}

impl MemberHandle {
    /// Takes over a connection of the client port on which a client enrolls or renews its certificate. Returns any
    /// other.
    #[must_use]
    pub fn take_enrollment(
        &self,
        hello: StartHandshake<TcpStream>,
        remote: SocketAddr,
    ) -> Option<StartHandshake<TcpStream>> {
        self.shared.peers.take_enrollment(hello, remote)
    }

    /// Records the validity of the certificate that the client listener presents.
    pub fn set_server_certificate(&self, validity: Validity) {
        *self.shared.server_certificate.lock() = Some(validity);
    }

    /// Returns the reason if clients with a right clock reject the certificate of the client listener.
    #[must_use]
    pub fn server_certificate_error(&self) -> Option<String> {
        self.shared.server_certificate_error()
    }

    /// Returns a channel with every applied change of the CA state.
    #[must_use]
    pub fn watch_ca_state(&self) -> watch::Receiver<Arc<CaState>> {
        self.shared.trust.subscribe()
    }

    /// Checks that the caller's user is not revoked, however it has authenticated.
    pub fn check_user_not_revoked(&self, caller: &AuthInfo) -> Result<(), Error> {
        match caller.user_name() {
            Some(user) if self.shared.trust.borrow().is_user_revoked(user) => {
                Err(CaError::UserRevoked.into())
            }
            _ => Ok(()),
        }
    }
}
