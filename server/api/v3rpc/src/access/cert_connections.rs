//! Open connections of clients with certificates of the cluster CA. Each certificate is verified again when the CA
//! state changes, and its connection is closed once it is no longer accepted.
//!
//! Revocations take effect as soon as this member has applied them: no later request is served. Other changes, such as
//! a lockout or a renewal, follow when the member has reloaded its trust store.

use std::cell::RefCell;
use std::error::Error;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::ca::CaState;
use kvorum_member::MemberHandle;
use kvorum_trust::{ClientCertAuthenticator, VerifiedClient};
use rustls_pki_types::CertificateDer;
use tokio::sync::watch;
use tokio::time::interval;

use crate::access::client_identity::{ClientCertificate, ClientIdentity};
use crate::error::{Code, Status};
use crate::options::ServerOptions;

/// Interval of the check for clients whose access has ended.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Connections of one I/O thread with cluster certificates.
pub(crate) struct CertConnections {
    /// `None` if an external CA signs client certificates, or clients need none.
    authenticator: Option<ClientCertAuthenticator>,
    /// Replicated CA state. Its change flag indicates whether there are revocations to check.
    ca_state: RefCell<watch::Receiver<Arc<CaState>>>,
    certificates: RefCell<Vec<Weak<ClientCertificate>>>,
}

impl CertConnections {
    pub(crate) fn new(handle: &MemberHandle, options: &ServerOptions) -> Self {
        Self {
            authenticator: options.client_authenticator.clone(),
            ca_state: RefCell::new(handle.watch_ca_state()),
            certificates: RefCell::default(),
        }
    }

    /// Returns `true` if this listener verifies certificates of the cluster CA.
    pub(crate) fn has_cluster_ca(&self) -> bool {
        self.authenticator.is_some()
    }

    /// Identifies the client of a TLS handshake. Certificates of resumed sessions are verified again.
    pub(crate) fn identify(
        &self,
        verified: Option<&[CertificateDer<'static>]>,
        address: IpAddr,
    ) -> Result<ClientIdentity, Box<dyn Error + Send + Sync>> {
        let (Some(authenticator), Some(chain @ [_, ..])) = (&self.authenticator, verified) else {
            return Ok(ClientIdentity::from_chain(verified));
        };

        let client = authenticator.identify(chain, address)?;
        self.close_revoked();
        if let Some(reason) = client.revocation_error(&self.ca_state.borrow().borrow()) {
            return Err(reason.into());
        }

        let certificate = Rc::new(ClientCertificate::from_cluster_ca(client));
        let mut certificates = self.certificates.borrow_mut();
        certificates.push(Rc::downgrade(&certificate));
        Ok(ClientIdentity::Certificate(certificate))
    }

    /// Checks that the client of an open connection is still accepted.
    pub(crate) fn check(&self, identity: &ClientIdentity) -> Result<(), Status> {
        if identity.certificate().is_none() {
            return Ok(());
        }
        self.close_revoked();
        identity.revocation_error().map_or(Ok(()), Err)
    }

    /// Closes the connections of certificates that were revoked since the last call. If the CA state has not changed,
    /// this costs a single atomic load.
    fn close_revoked(&self) {
        let mut ca_state = self.ca_state.borrow_mut();
        // An error means that the member has stopped, so the state no longer changes.
        if !ca_state.has_changed().unwrap_or(false) {
            return;
        }
        let state = Arc::clone(&ca_state.borrow_and_update());
        for certificate in self.open_certificates() {
            let client = certificate.cluster_client();
            if let Some(reason) = client.and_then(|client| client.revocation_error(&state)) {
                certificate.revoke(Code::PermissionDenied, &reason.to_string());
            }
        }
    }

    /// Returns the certificates of all open connections.
    fn open_certificates(&self) -> Vec<Rc<ClientCertificate>> {
        let mut open = self.certificates.borrow_mut();
        open.retain(|certificate| certificate.strong_count() > 0);
        open.iter().filter_map(Weak::upgrade).collect()
    }

    /// Checks the connections until the member stops.
    pub(crate) async fn run(self: Rc<Self>) {
        let Some(mut authenticator) = self.authenticator.clone() else {
            return;
        };

        let mut ca_state = self.ca_state.borrow().clone();
        let mut expiry_timer = interval(EXPIRY_CHECK_INTERVAL);
        loop {
            tokio::select! {
                changed = ca_state.changed() => match changed {
                    Ok(()) => self.close_revoked(),
                    Err(_) => return,
                },
                changed = authenticator.changed() => {
                    if !changed {
                        return;
                    }
                    self.reverify(&authenticator, |_| true).await;
                }
                _ = expiry_timer.tick() => {
                    self.reverify(&authenticator, |client| authenticator.is_past_its_end(client)).await;
                }
            }
        }
    }

    /// Verifies the selected clients again, and closes the connections of those that are no longer accepted.
    async fn reverify(
        &self,
        authenticator: &ClientCertAuthenticator,
        is_selected: impl Fn(&VerifiedClient) -> bool,
    ) {
        for certificate in self.open_certificates() {
            let Some(client) = certificate
                .cluster_client()
                .filter(|client| is_selected(client))
            else {
                continue;
            };

            match authenticator.check(client) {
                Ok(()) => {}
                // The client may have new files. etcd's clients resume a watch after this code, on a new connection, but
                // give it up after `PermissionDenied`.
                Err(error) if error.is_expiry() => {
                    certificate.revoke(Code::Unavailable, &error.to_string())
                }
                Err(error) => certificate.revoke(Code::PermissionDenied, &error.to_string()),
            }

            // There can be thousands of connections.
            tokio::task::yield_now().await;
        }
    }
}
