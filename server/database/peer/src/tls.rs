//! Mutual TLS between members, using either the cluster CA or the operator's CA.
//!
//! Certificates can change while connections are open. Message streams then move to new connections, and a connection
//! whose certificate is no longer accepted is closed.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;

use kvorum_core::MemberId;
use kvorum_core::formation::HostList;
use kvorum_pki::tls::{
    BootstrapSecret, CertificateFileError, CertificateFiles, PeerAlpn, PeerCheck,
    describe_io_error, describe_tls_error,
};
use kvorum_pki::{CertificatePurpose, IdentityKind, TrustStore};
use kvorum_types::Timestamp;
use parking_lot::Mutex;
use rustls::{
    AlertDescription as Alert, CertificateError, ClientConfig, ClientConnection, Connection, Error,
    ServerConfig, ServerConnection,
};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector, client, server};

use crate::error::TransportError;

/// Reloadable TLS configuration for peer connections. No connections are possible until one is set.
#[derive(Clone, Default)]
pub struct PeerTls {
    config: Arc<watch::Sender<Option<Arc<PeerTlsConfig>>>>,
    /// Changes whenever this member or a peer has a new certificate.
    renewals: Arc<watch::Sender<LatestSerials>>,
    formation: Arc<Mutex<Option<Arc<FormationOptions>>>>,
}

/// The hosts that may join without a token, and the secret with which they authenticate.
#[derive(Debug, PartialEq)]
pub struct FormationOptions {
    pub hosts: HostList,
    /// `None` while its file is unusable. This member then admits no host.
    pub secret: Option<BootstrapSecret>,
}

impl FormationOptions {
    /// Returns the public identifier of the secret.
    #[must_use]
    pub fn secret_id(&self) -> Option<[u8; 32]> {
        self.secret.as_ref().map(|secret| secret.id)
    }
}

/// This member's certificates and the certificates that it accepts. Always replaced together.
pub struct PeerTlsConfig {
    /// For connections from members.
    pub server: Arc<ServerConfig>,
    /// For joining hosts; `None` while this member cannot sign.
    pub join: Option<Arc<ServerConfig>>,
    /// For connections to members.
    pub client: Arc<ClientConfig>,
    pub trusted: TrustedPeers,
}

/// Accepted certificates of peers.
pub enum TrustedPeers {
    /// Certificates of the cluster CA, which name the member.
    Members(Arc<TrustStore>),
    /// Certificates that the operator's files permit.
    Names(Arc<PeerCheck>),
}

/// Serial of each member's latest certificate, as reported to the cluster.
pub(crate) type LatestSerials = BTreeMap<MemberId, Vec<u8>>;

type AcceptedStream = server::TlsStream<TcpStream>;

/// What has changed since a connection was opened.
#[derive(Clone)]
struct Changes {
    config: watch::Receiver<Option<Arc<PeerTlsConfig>>>,
    renewals: watch::Receiver<LatestSerials>,
}

/// Certificate that a peer has presented.
#[derive(Clone)]
pub(crate) struct PresentedCertificate {
    /// Member that it names; `None` with the operator's CA.
    pub(crate) member: Option<MemberId>,
    chain: Arc<[CertificateDer<'static>]>,
    presented_at: Timestamp,
    changes: Changes,
}

/// Remote side of an accepted connection.
#[derive(Clone)]
pub(crate) enum RemoteParty {
    /// Member, with its certificate unless the connection is plaintext.
    Member(Option<PresentedCertificate>),
    /// User of the join protocol, with its verified client certificate, if it has presented one.
    Joining(Option<CertificateDer<'static>>),
    /// Holder of the bootstrap secret of these options.
    Listed(Arc<FormationOptions>),
}

/// Returns `true` if the client hello offers the join protocol.
pub(crate) fn is_join(hello: &StartHandshake<TcpStream>) -> bool {
    PeerAlpn::from_client_hello(hello.client_hello().alpn()) == PeerAlpn::Join
}

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerTls").finish_non_exhaustive()
    }
}

impl PeerTls {
    /// Loads certificate files.
    ///
    /// # Errors
    /// Returns an error that names the unusable file.
    pub fn new(files: &CertificateFiles) -> Result<Self, CertificateFileError> {
        let tls = Self::default();
        let (configs, check) = files.peer_configs()?;
        tls.set(PeerTlsConfig {
            server: configs.server,
            join: None,
            client: configs.client,
            trusted: TrustedPeers::Names(check),
        });
        Ok(tls)
    }

    /// Switches to new certificate files. Message streams move to new connections.
    pub fn replace(&self, files: &Self) {
        let config = files.config.borrow().clone();
        self.config.send_replace(config);
        self.move_streams();
    }

    /// Sets or replaces the declared hosts and their secret, for new connections.
    pub fn set_formation(&self, options: Option<Arc<FormationOptions>>) {
        *self.formation.lock() = options;
    }

    pub fn formation(&self) -> Option<Arc<FormationOptions>> {
        self.formation.lock().clone()
    }

    /// Runs a handshake in memory, as a peer with the same files would that dials this member as `host`.
    pub fn connect_to_self(&self, host: &str) -> Result<(), TransportError> {
        let current = self.config.borrow().clone();
        let config = current.ok_or(TransportError::NoCertificate)?;
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| TransportError::InvalidServerName(host.to_owned()))?;

        let failed = |error| TransportError::Tls(describe_tls_error(&error));
        let mut sender: Connection = ClientConnection::new(config.client.clone(), name)
            .map_err(failed)?
            .into();
        let mut receiver: Connection = ServerConnection::new(config.server.clone())
            .map_err(failed)?
            .into();

        while sender.wants_write() {
            let mut flight = Vec::new();
            while sender.wants_write() {
                sender.write_tls(&mut flight)?;
            }

            let mut unread = &flight[..];
            while !unread.is_empty() {
                receiver.read_tls(&mut unread)?;
                receiver.process_new_packets().map_err(failed)?;
            }
            std::mem::swap(&mut sender, &mut receiver);
        }
        Ok(())
    }

    /// Replaces the configuration. Open connections stay, unless it rejects their certificate: the configuration changes with
    /// every certificate that is issued to a client.
    pub fn set(&self, config: PeerTlsConfig) {
        self.config.send_replace(Some(Arc::new(config)));
    }

    /// Moves the message streams to new connections, after this member's certificate was replaced.
    pub fn move_streams(&self) {
        self.renewals.send_modify(|_| ());
    }

    /// Moves the message streams if a peer has reported a new certificate.
    pub fn set_latest_serials(&self, latest: LatestSerials) {
        self.renewals.send_if_modified(|known| {
            let is_new = *known != latest;
            *known = latest;
            is_new
        });
    }

    /// Returns the configuration for a new connection, and its later changes.
    fn subscribe(&self) -> Result<(Arc<PeerTlsConfig>, Changes), TransportError> {
        // In this order, a connection with a replaced certificate always learns of the renewal.
        let mut changes = Changes {
            renewals: self.renewals.subscribe(),
            config: self.config.subscribe(),
        };
        let config = changes.config.borrow_and_update().clone();
        Ok((config.ok_or(TransportError::NoCertificate)?, changes))
    }

    /// Returns `true` if the certificates are from the cluster CA.
    pub(crate) fn is_own(&self) -> bool {
        let config = self.config.borrow();
        let trusted = config.as_ref().map(|config| &config.trusted);
        !matches!(trusted, Some(TrustedPeers::Names(_)))
    }

    /// Reads the first message of a handshake.
    pub(crate) async fn read_hello(
        socket: TcpStream,
    ) -> Result<StartHandshake<TcpStream>, TransportError> {
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await;
        hello.map_err(|error| TransportError::handshake(&error))
    }

    /// Completes the handshake of a member, or of a host that joins, enrolls or renews its certificate.
    pub(crate) async fn accept(
        &self,
        hello: StartHandshake<TcpStream>,
    ) -> Result<(AcceptedStream, RemoteParty), TransportError> {
        if PeerAlpn::from_client_hello(hello.client_hello().alpn()) == PeerAlpn::Formation {
            let options = self.formation().ok_or(TransportError::NoSecret)?;
            let secret = options.secret.as_ref().ok_or(TransportError::NoSecret)?;
            let stream = hello.into_stream(secret.server.clone()).await;
            return Ok((
                stream.map_err(|error| formation_error(&error))?,
                RemoteParty::Listed(options),
            ));
        }

        let (config, changes) = self.subscribe()?;
        let is_join = is_join(&hello);
        let server = if is_join {
            config.join.as_ref().ok_or(TransportError::CannotSign)?
        } else {
            &config.server
        };

        let stream = hello
            .into_stream(server.clone())
            .await
            .map_err(|error| TransportError::handshake(&error))?;

        let chain = stream.get_ref().1.peer_certificates();
        let caller = if is_join {
            RemoteParty::Joining(chain.and_then(|chain| Some(chain.first()?.clone().into_owned())))
        } else {
            RemoteParty::Member(Some(config.present(chain, changes)?))
        };
        Ok((stream, caller))
    }

    pub(crate) async fn connect(
        &self,
        host: &str,
        socket: TcpStream,
    ) -> Result<(client::TlsStream<TcpStream>, Option<PresentedCertificate>), TransportError> {
        let (config, changes) = self.subscribe()?;
        let ip = host.parse::<IpAddr>().map(ServerName::from);
        let name = ip
            .or_else(|_| ServerName::try_from(host.to_owned()))
            .map_err(|_| TransportError::InvalidServerName(host.to_owned()))?;
        let stream = TlsConnector::from(config.client.clone())
            .connect(name, socket)
            .await
            .map_err(|error| dial_error(&error))?;
        let certificate = config.present(stream.get_ref().1.peer_certificates(), changes)?;
        Ok((stream, Some(certificate)))
    }
}

/// Converts the error of a handshake with a bootstrap secret.
pub(crate) fn formation_error(error: &std::io::Error) -> TransportError {
    if BootstrapSecret::is_mismatch(error) {
        TransportError::DifferentSecret
    } else {
        TransportError::handshake(error)
    }
}

/// Completes once the certificate is no longer accepted.
pub(crate) async fn wait_revoked(presented: Option<&PresentedCertificate>) -> TransportError {
    let Some(presented) = presented else {
        return pending().await;
    };

    let mut changes = presented.changes.config.clone();
    loop {
        let config = changes.borrow_and_update().clone();
        let identified = config.map(|config| config.reverify(presented));
        if let Some(Err(reason)) = identified {
            return TransportError::NoLongerAccepted(Box::new(reason));
        }
        if changes.changed().await.is_err() {
            return pending().await;
        }
    }
}

/// Completes once a member has received a new certificate since the connection was opened.
pub(crate) async fn wait_renewed(presented: Option<&PresentedCertificate>) {
    match presented.map(|presented| presented.changes.renewals.clone()) {
        // The sender lives as long as the transport.
        Some(mut renewals) => drop(renewals.changed().await),
        None => pending().await,
    }
}

impl PeerTlsConfig {
    /// Checks certificates that TLS has verified. Returns the member that they name.
    fn identify(&self, chain: &[CertificateDer<'_>]) -> Result<Option<MemberId>, TransportError> {
        let trust = match &self.trusted {
            TrustedPeers::Members(trust) => trust,
            TrustedPeers::Names(check) => {
                return match check.verify_leaf(chain) {
                    Ok(()) => Ok(None),
                    Err(Error::InvalidCertificate(CertificateError::Revoked)) => {
                        Err(TransportError::RevokedByCrl)
                    }
                    Err(_) => Err(TransportError::NameNotAllowed),
                };
            }
        };
        let identity = trust.verify_chain(chain, CertificatePurpose::Peer)?;

        match identity.kind {
            IdentityKind::Member(id) => Ok(Some(MemberId(id))),
            _ => Err(TransportError::NotMemberCertificate),
        }
    }

    /// Checks the certificate of an open connection, which TLS has verified with an earlier configuration.
    fn reverify(&self, presented: &PresentedCertificate) -> Result<(), TransportError> {
        match &self.trusted {
            TrustedPeers::Names(check)
                if !check.still_trusts(&presented.chain, presented.presented_at) =>
            {
                Err(TransportError::UntrustedCa)
            }
            _ => self.identify(&presented.chain).map(drop),
        }
    }

    fn present(
        &self,
        chain: Option<&[CertificateDer<'static>]>,
        changes: Changes,
    ) -> Result<PresentedCertificate, TransportError> {
        let chain = chain.unwrap_or_default();
        Ok(PresentedCertificate {
            member: self.identify(chain)?,
            chain: chain.into(),
            presented_at: Timestamp::now(),
            changes,
        })
    }
}

/// Converts a TLS error on an outbound peer connection.
pub(crate) fn dial_error(error: &std::io::Error) -> TransportError {
    let text = describe_dial_error(error);
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(
            Error::InvalidCertificate(_)
            | Error::AlertReceived(
                Alert::BadCertificate
                | Alert::CertificateRevoked
                | Alert::CertificateUnknown
                | Alert::DecryptError
                | Alert::UnknownCA,
            ),
        ) => TransportError::Untrusted(text),
        _ => TransportError::Tls(text),
    }
}

/// Describes such an error, with the recommended action.
fn describe_dial_error(error: &std::io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    let reason = match inner {
        Some(Error::AlertReceived(Alert::CertificateRevoked)) => {
            "the peer reports that this member's certificate was revoked: unless this member was removed,"
        }
        Some(Error::AlertReceived(Alert::UnknownCA)) => {
            "the peer does not trust this member's root CA: if the root CA was rotated while this member was down,"
        }
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "this member does not trust the peer's root CA: if the root CA was rotated while this member was down,"
        }
        _ => return describe_io_error(error),
    };

    format!(
        "{reason} run `kvorum token create --role rejoin --member ID` on another member, and `kvorum member rejoin TOKEN` here; \
         if you provide your own certificates, check them"
    )
}

#[cfg(test)]
mod tests {
    use kvorum_pki::{CertificateSubject, RootCa, TrustDomain, Validity, tls::peer_tls_configs};

    use super::*;

    #[test]
    fn only_a_new_certificate_moves_streams() {
        let domain = TrustDomain::generate().expect("random");
        let root = RootCa::generate(&domain, Validity::UNLIMITED).expect("a root");
        let issuer = root.new_issuing_ca(&domain, Validity::UNLIMITED);
        let subject = CertificateSubject::Member {
            member_id: 1,
            member_name: "kv1".into(),
            names: Vec::new(),
        };
        let own = issuer
            .and_then(|issuer| issuer.issue(&subject, &domain, Validity::UNLIMITED))
            .expect("issued");

        let tls = PeerTls::default();
        let reload = || {
            let trust = Arc::new(TrustStore::new(domain, vec![root.certificate.clone()]));
            let configs = peer_tls_configs(&own, trust.clone()).expect("usable");
            tls.set(PeerTlsConfig {
                server: configs.server,
                join: None,
                client: configs.client,
                trusted: TrustedPeers::Members(trust),
            });
        };
        let moves_streams = |change: &dyn Fn()| {
            let (_, changes) = tls.subscribe().expect("configured");
            change();
            changes.renewals.has_changed().expect("open")
        };
        let report = || tls.set_latest_serials([(MemberId(2), vec![7])].into());

        reload();
        assert!(!moves_streams(&reload));
        assert!(moves_streams(&report));
        assert!(!moves_streams(&report), "the same serial again");
        assert!(moves_streams(&|| tls.move_streams()));
    }
}
