//! TLS between members: both sides present a certificate of the same CA, the cluster's own or the operator's.
//!
//! Certificates change while connections are open. Message streams then move to new connections,
//! and a connection whose certificate is no longer accepted is closed.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;

use kvorum_core::MemberId;
use kvorum_pki::tls::{
    CertificateFileError, CertificateFiles, PeerAlpn, PeerCheck, describe_io_error,
};
use kvorum_pki::{CertificatePurpose, IdentityKind, Serial, TrustStore};
use parking_lot::Mutex;
use rustls::{AlertDescription as Alert, CertificateError, ClientConfig, Error, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector, client, server};

use crate::clocks::monotonic::system_unix_ms;

const NO_CERTIFICATE: &str = "this member has no certificate yet";

/// TLS of the peer connections. Without a configuration there are none.
#[derive(Clone, Default)]
pub struct PeerTls {
    config: Arc<watch::Sender<Option<Arc<PeerTlsConfig>>>>,
    newest: Arc<Mutex<NewestCertificates>>,
}

/// Certificates of this member, and those that it accepts. They are only replaced together.
pub(crate) struct PeerTlsConfig {
    /// For connections from members.
    pub(crate) server: Arc<ServerConfig>,
    /// For joining machines; `None` while this member cannot sign.
    pub(crate) join: Option<Arc<ServerConfig>>,
    /// For connections to members.
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) trusted: TrustedPeers,
}

/// Accepted certificates of peers.
pub(crate) enum TrustedPeers {
    /// Certificates of the cluster's own CA, which name the member.
    Members(Arc<TrustStore>),
    /// Certificates that the operator's files permit.
    Names(Arc<PeerCheck>),
}

/// Serial number of each member's newest certificate, as reported to the cluster.
pub(crate) type NewestCertificates = BTreeMap<MemberId, Vec<u8>>;

type AcceptedStream = server::TlsStream<TcpStream>;
type ConfigChanges = watch::Receiver<Option<Arc<PeerTlsConfig>>>;

/// Certificate that a peer has presented.
#[derive(Clone)]
pub(crate) struct PresentedCertificate {
    /// Member that it names; `None` with the operator's CA.
    pub(crate) member: Option<MemberId>,
    chain: Arc<[CertificateDer<'static>]>,
    presented_unix_s: i64,
    /// Configurations since the connection was opened.
    changes: ConfigChanges,
}

/// Other side of an accepted connection.
#[derive(Clone)]
pub(super) enum Caller {
    /// Member, with its certificate unless the connection is plaintext.
    Member(Option<PresentedCertificate>),
    /// User of the join protocol, with the serial number of its verified client certificate, if it has presented one.
    Joining(Option<Serial>),
}

/// Returns `true` if a handshake asks for the join protocol.
pub(super) fn is_join(hello: &StartHandshake<TcpStream>) -> bool {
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

    /// Uses other certificate files from now on. Message streams move to new connections.
    pub fn replace(&self, files: &Self) {
        let config = files.config.borrow().clone();
        self.config.send_replace(config);
    }

    pub(crate) fn set(&self, config: PeerTlsConfig) {
        self.config.send_replace(Some(Arc::new(config)));
    }

    pub(crate) fn note_newest(&self, newest: NewestCertificates) {
        let mut known = self.newest.lock();
        if *known != newest {
            *known = newest;
            self.config.send_modify(|_| ());
        }
    }

    /// Returns `true` with certificates of the cluster's own CA.
    pub(crate) fn is_own(&self) -> bool {
        let config = self.config.borrow();
        let trusted = config.as_ref().map(|config| &config.trusted);
        !matches!(trusted, Some(TrustedPeers::Names(_)))
    }

    /// Reads the first message of a handshake.
    pub(super) async fn read_hello(socket: TcpStream) -> Result<StartHandshake<TcpStream>, String> {
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await;
        hello.map_err(|error| describe_io_error(&error))
    }

    /// Completes the handshake of a member, or of a host that joins, enrolls or renews its certificate.
    pub(super) async fn accept(
        &self,
        hello: StartHandshake<TcpStream>,
    ) -> Result<(AcceptedStream, Caller), String> {
        let mut changes = self.config.subscribe();
        let config = changes.borrow_and_update().clone().ok_or(NO_CERTIFICATE)?;
        let is_join = is_join(&hello);
        let server = if is_join {
            config
                .join
                .as_ref()
                .ok_or("this member cannot sign certificates yet")?
        } else {
            &config.server
        };

        let stream = hello.into_stream(server.clone()).await;
        let stream = stream.map_err(|error| describe_io_error(&error))?;

        let chain = stream.get_ref().1.peer_certificates();
        let caller = if is_join {
            Caller::Joining(chain.and_then(|chain| Serial::from_certificate(chain.first()?).ok()))
        } else {
            Caller::Member(Some(config.present(chain, changes)?))
        };
        Ok((stream, caller))
    }

    pub(super) async fn connect(
        &self,
        host: &str,
        socket: TcpStream,
    ) -> Result<(client::TlsStream<TcpStream>, Option<PresentedCertificate>), String> {
        let mut changes = self.config.subscribe();
        let config = changes.borrow_and_update().clone().ok_or(NO_CERTIFICATE)?;
        let ip = host.parse::<IpAddr>().map(ServerName::from);
        let name = ip.or_else(|_| ServerName::try_from(host.to_owned()));
        let name = name.map_err(|_| format!("{host:?} is no name that a certificate can have"))?;
        let stream = TlsConnector::from(config.client.clone()).connect(name, socket);
        let stream = stream.await.map_err(|error| describe_dial_error(&error))?;
        let certificate = config.present(stream.get_ref().1.peer_certificates(), changes)?;
        Ok((stream, Some(certificate)))
    }
}

/// Returns the reason once the certificate is no longer accepted.
pub(super) async fn wait_revoked(presented: Option<&PresentedCertificate>) -> String {
    let Some(presented) = presented else {
        return pending().await;
    };

    let mut changes = presented.changes.clone();
    loop {
        let config = changes.borrow_and_update().clone();
        let identified = config.map(|config| config.check_again(presented));
        if let Some(Err(reason)) = identified {
            return format!("its certificate is no longer accepted: {reason}");
        }
        if changes.changed().await.is_err() {
            return pending().await;
        }
    }
}

/// Returns once there are other certificates than when the connection was opened.
pub(super) async fn wait_changed(presented: Option<&PresentedCertificate>) {
    match presented.map(|presented| presented.changes.clone()) {
        // The sender lives as long as the transport.
        Some(mut changes) => drop(changes.changed().await),
        None => pending().await,
    }
}

impl PeerTlsConfig {
    /// Checks certificates that TLS has verified. Returns the member that they name.
    fn identify(&self, chain: &[CertificateDer<'_>]) -> Result<Option<MemberId>, String> {
        let trust = match &self.trusted {
            TrustedPeers::Members(trust) => trust,
            TrustedPeers::Names(check) => {
                return match check.verify_leaf(chain) {
                    Ok(()) => Ok(None),
                    Err(Error::InvalidCertificate(CertificateError::Revoked)) => {
                        Err("its certificate is revoked in peer-crl-file".into())
                    }
                    Err(_) => Err("client certificate authentication failed: it has none of the allowed names".into()),
                };
            }
        };
        let identity = trust.verify_chain(chain, CertificatePurpose::Peer);
        let identity = identity.map_err(|error| error.to_string())?;

        match identity.kind {
            IdentityKind::Member(id) => Ok(Some(MemberId(id))),
            _ => Err("its certificate is not a member's".into()),
        }
    }

    /// Checks the certificate of an open connection, which TLS has verified with an earlier configuration.
    fn check_again(&self, presented: &PresentedCertificate) -> Result<(), String> {
        match &self.trusted {
            TrustedPeers::Names(check)
                if !check.still_trusts(&presented.chain, presented.presented_unix_s) =>
            {
                Err("it is no peer certificate of a CA in peer-trusted-ca-file".into())
            }
            _ => self.identify(&presented.chain).map(drop),
        }
    }

    fn present(
        &self,
        chain: Option<&[CertificateDer<'static>]>,
        changes: ConfigChanges,
    ) -> Result<PresentedCertificate, String> {
        let chain = chain.unwrap_or_default();
        Ok(PresentedCertificate {
            member: self.identify(chain)?,
            chain: chain.into(),
            presented_unix_s: system_unix_ms() / 1000,
            changes,
        })
    }
}

/// Describes an error of the connecting side, which connects to members only, with the recommended action.
pub(super) fn describe_dial_error(error: &std::io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    let reason = match inner {
        Some(Error::AlertReceived(Alert::CertificateRevoked)) => {
            "the other side says that the certificate of this member was revoked: unless this member was removed,"
        }
        Some(Error::AlertReceived(Alert::UnknownCA)) => {
            "the other side does not know the root of this member's certificate: if the root was changed while this \
             member was down,"
        }
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "this member does not know the root of the other side's certificate: if the root was changed while this \
             member was down,"
        }
        _ => return describe_io_error(error),
    };

    format!(
        "{reason} run `kvorum token create --role rejoin --member ID` on another member, and `kvorum rejoin TOKEN` here; \
         where the certificates are your own, look at them"
    )
}
