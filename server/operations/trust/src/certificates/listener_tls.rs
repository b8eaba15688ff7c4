//! TLS configuration of all listeners, replaced whenever certificates or trusted roots change.

use std::sync::Arc;

use kvorum_peer::{PeerTls, PeerTlsConfig, TrustedPeers};
use kvorum_pki::{PkiError, ReloadableTls, TrustStore, tls};
use rustls::ServerConfig;
use tokio::sync::watch;

use super::client_auth::ClientCertAuthenticator;
use super::options::{CaOptions, CertUse};
use super::renewal::MemberCerts;

/// ALPN protocols of the console.
const CONSOLE_PROTOCOLS: &[&[u8]] = &[b"http/1.1"];

/// TLS configurations of all listeners.
pub struct ListenerTlsConfigs {
    /// For client listeners.
    pub client: ReloadableTls,
    /// For the console, which accepts administrator certificates.
    pub console: ReloadableTls,
    /// For connections between members.
    pub peer: PeerTls,
    /// Authenticator for client certificates.
    pub authenticator: ClientCertAuthenticator,
    pub(crate) trust: watch::Sender<Arc<TrustStore>>,
    options: CaOptions,
}

impl ListenerTlsConfigs {
    pub(crate) fn new(
        certs: &MemberCerts,
        trust: Arc<TrustStore>,
        options: &CaOptions,
    ) -> Result<Self, PkiError> {
        let trust = watch::Sender::new(trust);
        let authenticator = ClientCertAuthenticator::new(trust.subscribe(), options.clock.clone());
        let (client, console, peer) = configs(certs, &trust.borrow(), &authenticator, options)?;
        let listeners = Self {
            client: ReloadableTls::new(client),
            console: ReloadableTls::new(console),
            peer: PeerTls::default(),
            authenticator,
            trust,
            options: options.clone(),
        };
        listeners.peer.set(peer);
        Ok(listeners)
    }

    /// Replaces certificates and trust store. Open connections that are no longer trusted are closed.
    pub(crate) fn replace(
        &self,
        certs: &MemberCerts,
        trust: &Arc<TrustStore>,
    ) -> Result<(), PkiError> {
        let (client, console, peer) = configs(certs, trust, &self.authenticator, &self.options)?;
        self.client.send_replace(client);
        self.console.send_replace(console);
        self.peer.set(peer);
        // Notify last, because receivers may reconnect immediately.
        self.trust.send_replace(trust.clone());
        Ok(())
    }
}

type Configs = (Arc<ServerConfig>, Arc<ServerConfig>, PeerTlsConfig);

/// Returns the configurations for clients, browsers and peers.
fn configs(
    certs: &MemberCerts,
    trust: &Arc<TrustStore>,
    clients: &ClientCertAuthenticator,
    options: &CaOptions,
) -> Result<Configs, PkiError> {
    let node = certs.node();
    let mut client = tls::client_server_config(
        &options.tls_policy,
        node,
        clients.handshake_check(),
        options.client_cert_auth,
        tls::CLIENT_PROTOCOLS,
    )?;

    // A newly joined member has no console certificate until it receives the CA keys. Its node certificate has the same
    // names.
    let console = tls::static_resolver(certs.get(CertUse::Console).unwrap_or(node))?;
    let mut console = tls::console_server_config(
        &options.tls_policy,
        console,
        Some((trust, clients.handshake_check())),
        CONSOLE_PROTOCOLS,
    )?;
    for config in [&mut client, &mut console] {
        config.time_provider = Arc::new(options.clock.clone());
    }

    let peer = tls::peer_tls_configs(node, trust.clone())?;
    let join = certs
        .get(CertUse::Join)
        .map(|bundle| tls::join_server_config(bundle, trust, clients.renewal_check()));
    let peer = PeerTlsConfig {
        server: peer.server,
        join: join.transpose()?.map(Arc::new),
        client: peer.client,
        trusted: TrustedPeers::Members(trust.clone()),
    };
    Ok((Arc::new(client), Arc::new(console), peer))
}
