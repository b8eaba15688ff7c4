//! Client identity as established by the connection.

use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;

use kvorum_core::auth::ROOT_USER;
use kvorum_member::{AdminIdentity, Credential, MemberHandle};
use kvorum_proto::kvorumpb::PresentedKey;
use kvorum_trust::VerifiedClient;
use rustls_pki_types::CertificateDer;
use tokio::sync::SetOnce;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::error::{Code, Status};

/// Identity of a client connection.
#[derive(Clone, Debug, Default)]
pub(crate) enum ClientIdentity {
    /// No certificate.
    #[default]
    Anonymous,
    /// Certificate that the listener has verified.
    Certificate(Rc<ClientCertificate>),
    /// Client of the JSON gateway that can authenticate by token only. The certificate of its connection identifies no
    /// user, but its revocation still applies.
    Gateway(Option<Rc<ClientCertificate>>),
}

/// Verified client certificate of an open connection.
#[derive(Debug, Default)]
pub(crate) struct ClientCertificate {
    user: Option<Arc<str>>,
    /// Set if the cluster CA has signed the certificate.
    cluster_client: Option<VerifiedClient>,
    /// Set for an administrator certificate of the cluster CA.
    administrator_key: Option<Arc<PresentedKey>>,
    /// Account and host of the administrator on the Unix socket, who needs no certificate.
    local_name: Option<Arc<str>>,
    /// Set once the certificate is no longer accepted, with the status that ends its calls.
    revoked: SetOnce<Status>,
}

impl ClientCertificate {
    /// Creates an entry for a certificate that the cluster CA has signed.
    pub(crate) fn from_cluster_ca(client: VerifiedClient) -> Self {
        Self {
            user: client.user().map(Arc::from),
            administrator_key: client.administrator().map(|_| Arc::clone(client.key())),
            cluster_client: Some(client),
            ..Self::default()
        }
    }

    /// Returns the client if the cluster CA has issued the certificate.
    pub(crate) const fn cluster_client(&self) -> Option<&VerifiedClient> {
        self.cluster_client.as_ref()
    }

    /// Marks the certificate as no longer accepted. This closes its connection.
    pub(crate) fn revoke(&self, code: Code, reason: &str) {
        let status = Status::new(code, format!("kvorum: {reason}"));
        if self.revoked.set(status).is_ok() {
            let user = self.user.as_deref().unwrap_or_default();
            tracing::info!(user, reason, "closing client connection");
        }
    }
}

impl ClientIdentity {
    /// Identifies a client by the certificate of an external CA. rustls passes a chain only after the listener's
    /// verifier has accepted it, and none if the listener requests no certificates.
    pub(crate) fn from_chain(verified: Option<&[CertificateDer<'static>]>) -> Self {
        let Some([leaf, ..]) = verified else {
            return Self::Anonymous;
        };
        Self::Certificate(Rc::new(ClientCertificate {
            user: common_name(leaf),
            ..ClientCertificate::default()
        }))
    }

    /// Returns the identity of a client of the Unix socket: that of the member's administrator certificate.
    pub(crate) fn local_admin(name: String) -> Self {
        Self::Certificate(Rc::new(ClientCertificate {
            user: Some(ROOT_USER.into()),
            local_name: Some(name.into()),
            ..ClientCertificate::default()
        }))
    }

    /// Returns `true` for a client of the Unix socket.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Certificate(certificate) if certificate.local_name.is_some())
    }

    /// Returns `true` for a client of the Unix socket, and for one with a certificate of the cluster CA.
    pub(crate) fn is_native(&self) -> bool {
        self.certificate().is_some_and(|certificate| {
            certificate.local_name.is_some() || certificate.cluster_client.is_some()
        })
    }

    /// Returns what the connection proves about a call. `is_forwarded` is true if a proxy has sent it, and
    /// `certificate_users` if the names in the certificates of other CAs are user names.
    pub(crate) fn credential(&self, is_forwarded: bool, certificate_users: bool) -> Credential {
        let Some(certificate) = self.certificate() else {
            return Credential::None;
        };

        let user = self.user().filter(|_| !is_forwarded).cloned();
        if let (Some(_), Some(name)) = (&user, &certificate.local_name) {
            return Credential::Socket(Arc::clone(name));
        }

        match user {
            Some(_) if let Some(key) = &certificate.administrator_key => {
                Credential::AdministratorCertificate(Arc::clone(key))
            }
            Some(user) if self.is_native() => Credential::ClusterCertificate(user),
            Some(user) if certificate_users => Credential::ExternalCertificate(user),
            None if certificate.cluster_client.is_some() => Credential::BorrowedCertificate,
            _ => Credential::None,
        }
    }

    /// Returns the identity of this client's calls through the JSON gateway. As in etcd, the certificate of another CA
    /// never authenticates them. A browser sends its certificate for any page, so that counts only for the own origin.
    pub(crate) fn through_gateway(&self, is_cross_site: bool) -> Self {
        if self.is_native() && !is_cross_site {
            self.clone()
        } else {
            Self::Gateway(self.certificate().cloned())
        }
    }

    /// Returns the certificate of the connection.
    pub(crate) const fn certificate(&self) -> Option<&Rc<ClientCertificate>> {
        match self {
            Self::Certificate(certificate) | Self::Gateway(Some(certificate)) => Some(certificate),
            Self::Anonymous | Self::Gateway(None) => None,
        }
    }

    /// Returns the key of the connection if its certificate is from the cluster CA.
    pub(crate) fn key(&self) -> Option<Arc<PresentedKey>> {
        Some(Arc::clone(self.certificate()?.cluster_client()?.key()))
    }

    /// Returns the user of the certificate: the common name, as in etcd, or the user that the cluster CA has written
    /// into the certificate.
    pub(crate) fn user(&self) -> Option<&Arc<str>> {
        match self {
            Self::Certificate(certificate) => certificate.user.as_ref(),
            Self::Anonymous | Self::Gateway(_) => None,
        }
    }

    /// Returns the administrator identity of a local client or of an administrator certificate from the cluster CA.
    pub(crate) fn administrator(&self) -> Option<AdminIdentity> {
        match self {
            Self::Certificate(_) if self.is_local() => Some(AdminIdentity {
                user: ROOT_USER.to_owned(),
                serial: String::new(),
            }),
            Self::Certificate(certificate) => certificate.cluster_client.as_ref()?.administrator(),
            Self::Anonymous | Self::Gateway(_) => None,
        }
    }

    /// Returns `true` for a local client, and for an administrator certificate that has all rights now.
    pub(crate) fn is_administrator(&self, handle: &MemberHandle) -> bool {
        let caller = || handle.auth().identify(&self.credential(false, false));
        self.administrator().is_some()
            && caller().is_ok_and(|caller| caller.administrator.is_some())
    }

    /// Returns an error if the certificate is no longer accepted.
    pub(crate) fn revocation_error(&self) -> Option<Status> {
        self.certificate()?.revoked.get().cloned()
    }

    /// Waits until the certificate is no longer accepted.
    pub(crate) async fn wait_revoked(&self) -> Status {
        match self.certificate() {
            Some(certificate) => certificate.revoked.wait().await.clone(),
            None => pending().await,
        }
    }
}

/// Returns the common name. If there are several, the last one, as in Go.
fn common_name(leaf: &CertificateDer<'_>) -> Option<Arc<str>> {
    let (_, leaf) = X509Certificate::from_der(leaf).ok()?;
    let names = leaf.subject().iter_common_name();
    let last = names.last()?.as_str().ok()?;
    (!last.is_empty()).then(|| last.into())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    fn certificate(names: &[&str]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        for name in names {
            params.distinguished_name.push(DnType::CommonName, *name);
        }
        let key = KeyPair::generate().expect("a key");
        params.self_signed(&key).expect("signs").der().clone()
    }

    #[test]
    fn user_is_leaf_common_name() {
        let chain = [certificate(&["alice"]), certificate(&["the CA"])];
        let identity = ClientIdentity::from_chain(Some(&chain));
        assert_eq!(identity.user().map(|name| &**name), Some("alice"));
    }

    #[test]
    fn no_user_without_common_name() {
        assert_eq!(ClientIdentity::from_chain(None).user(), None);
        assert_eq!(ClientIdentity::from_chain(Some(&[])).user(), None);
        assert_eq!(
            ClientIdentity::from_chain(Some(&[certificate(&[])])).user(),
            None
        );
        assert_eq!(
            ClientIdentity::from_chain(Some(&[certificate(&[""])])).user(),
            None
        );

        let garbage = CertificateDer::from(vec![1, 2, 3]);
        assert_eq!(ClientIdentity::from_chain(Some(&[garbage])).user(), None);
    }

    /// Advisory class: CVE-2018-16886.
    #[test]
    fn gateway_ignores_common_name_but_honors_revocation() {
        let identity = ClientIdentity::from_chain(Some(&[certificate(&["alice"])]));
        let forwarded = identity.through_gateway(false);
        assert_eq!(forwarded.user(), None);
        assert_eq!(forwarded.revocation_error(), None);
        identity
            .certificate()
            .expect("certified")
            .revoke(Code::PermissionDenied, "revoked");
        let error = forwarded.revocation_error().expect("revoked");
        assert_eq!(error.message, "kvorum: revoked");
    }

    #[tokio::test]
    async fn revocation_wakes_all_waiters() {
        let identity = ClientIdentity::from_chain(Some(&[certificate(&["alice"])]));
        let certificate = identity.certificate().expect("certified");
        assert_eq!(identity.revocation_error(), None);

        let first = identity.wait_revoked();
        let second = identity.wait_revoked();
        tokio::pin!(first, second);
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());

        certificate.revoke(Code::PermissionDenied, "revoked");
        certificate.revoke(Code::PermissionDenied, "revoked again");
        assert_eq!(first.await.message, "kvorum: revoked");
        assert_eq!(second.await.message, "kvorum: revoked");
        assert_eq!(identity.wait_revoked().await.message, "kvorum: revoked");
    }
}
