//! Open connections of clients with certificates of the cluster CA. Each key is judged again when the CA state changes, and its
//! connection is closed once it is no longer accepted. No request is served after this member has applied such a change.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::ca::CaState;
use kvorum_member::MemberHandle;
use kvorum_pki::CertificateError;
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
    handle: MemberHandle,
    /// `None` if an external CA signs client certificates, or clients need none.
    authenticator: Option<ClientCertAuthenticator>,
    /// Replicated CA state. Its change flag indicates whether the keys must be judged again.
    ca_state: RefCell<watch::Receiver<Arc<CaState>>>,
    certificates: RefCell<Vec<Weak<ClientCertificate>>>,
}

impl CertConnections {
    pub(crate) fn new(handle: &MemberHandle, options: &ServerOptions) -> Self {
        Self {
            handle: handle.clone(),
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
    pub(crate) async fn identify(
        &self,
        verified: Option<&[CertificateDer<'static>]>,
        address: IpAddr,
    ) -> Result<ClientIdentity, CertificateError> {
        let (Some(authenticator), Some(chain @ [_, ..])) = (&self.authenticator, verified) else {
            return Ok(ClientIdentity::from_chain(verified));
        };

        // Nothing on this thread clears the change flag between the verdict and the registration.
        let client = authenticator.identify(&self.handle, chain, address).await?;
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
        self.follow_ca_state();
        identity.revocation_error().map_or(Ok(()), Err)
    }

    /// Judges all keys if the CA state has changed since the last call. Otherwise this costs a single atomic load.
    fn follow_ca_state(&self) {
        let mut ca_state = self.ca_state.borrow_mut();
        // An error means that the member has stopped, so the state no longer changes.
        if ca_state.has_changed().unwrap_or(false) {
            ca_state.mark_unchanged();
            self.close_rejected(|_| true);
        }
    }

    /// Judges the keys of the selected clients, and closes the connections of those that are no longer accepted.
    fn close_rejected(&self, is_selected: impl Fn(&VerifiedClient) -> bool) {
        let Some(authenticator) = &self.authenticator else {
            return;
        };
        let mut open = self.certificates.borrow_mut();
        open.retain(|certificate| certificate.strong_count() > 0);

        for certificate in open.iter().filter_map(Weak::upgrade) {
            let client = certificate.cluster_client();
            let selected = client.filter(|client| is_selected(client));
            let Some(Err(error)) = selected.map(|client| authenticator.check(client)) else {
                continue;
            };

            // The client may have new files, or this member may be behind. etcd's clients resume a watch after `Unavailable`,
            // on a new connection, but give it up after `PermissionDenied`.
            let code = match error {
                CertificateError::Expired { .. } | CertificateError::Unrecorded => {
                    Code::Unavailable
                }
                _ => Code::PermissionDenied,
            };
            certificate.revoke(code, &error.to_string());
        }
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
                    Ok(()) => self.follow_ca_state(),
                    Err(_) => return,
                },
                // Below feature level 5, a retired root ends the keys that have no record.
                changed = authenticator.changed() => {
                    if !changed {
                        return;
                    }
                    self.close_rejected(|_| true);
                }
                _ = expiry_timer.tick() => {
                    self.close_rejected(|client| authenticator.is_past_its_end(client));
                }
            }
        }
    }
}
