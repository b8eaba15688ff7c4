//! TLS configurations of the peer port: connections between members, and joining hosts.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::kx_group;
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls::version::TLS13;
use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};

use super::policy::{TlsPolicy, TlsVersion};
use super::verifier::{ChainVerifier, ClientCheck};
use super::{FORMATION_PROTOCOL, JOIN_PROTOCOL, PEER_PROTOCOL};
use crate::crypto_provider::provider;
use crate::{CertificatePurpose, KeyPairChain, TrustStore};

/// TLS configurations for connections between members.
#[derive(Clone, Debug)]
pub struct PeerTlsConfigs {
    /// Configuration of the accepting side.
    pub server: Arc<ServerConfig>,
    /// Configuration of the connecting side. Accepts any server name: the caller must check with
    /// [`TrustStore::verify_chain`] after the handshake that it reached the intended member.
    pub client: Arc<ClientConfig>,
}

/// Protocol of a connection on the peer port, from the first ALPN offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAlpn {
    /// Connection from a member.
    Peer,
    /// Connection from a joining host.
    Join,
    /// Connection from a host with a bootstrap secret.
    Formation,
    /// Unknown protocol.
    Other,
}

impl PeerAlpn {
    /// Reads the ALPN offer of a ClientHello.
    #[must_use]
    pub fn from_client_hello<'a>(offered: Option<impl Iterator<Item = &'a [u8]>>) -> Self {
        let mut known = offered.into_iter().flatten().filter_map(|name| match name {
            PEER_PROTOCOL => Some(Self::Peer),
            JOIN_PROTOCOL => Some(Self::Join),
            FORMATION_PROTOCOL => Some(Self::Formation),
            _ => None,
        });
        known.next().unwrap_or(Self::Other)
    }
}

impl PeerTlsConfigs {
    /// Completes the configurations. Sessions are never resumed, because a session could outlive the identity that
    /// created it.
    pub(super) fn new(mut server: ServerConfig, mut client: ClientConfig) -> Self {
        never_resume(&mut server);
        server.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
        client.resumption = Resumption::disabled();
        client.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
        Self {
            server: Arc::new(server),
            client: Arc::new(client),
        }
    }
}

/// Returns the configurations for connections between members: TLS 1.3, member certificates of this trust domain on
/// both sides, no session resumption.
pub fn peer_tls_configs(
    own: &KeyPairChain,
    trust_store: Arc<TrustStore>,
) -> Result<PeerTlsConfigs, rustls::Error> {
    let verifier = Arc::new(ChainVerifier::of(trust_store, CertificatePurpose::Peer));
    let chain = &own.chain.certificates;
    let server = tls13_server()?
        .with_client_cert_verifier(verifier.clone())
        .with_single_cert(chain.clone(), own.key.private_der())?;
    let client = tls13_client()?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(chain.clone(), own.key.private_der())?;
    Ok(PeerTlsConfigs::new(server, client))
}

/// Returns the configuration of the join protocol. The server's chain includes the first root, and has the later ones
/// cross-signed, so that a joining host finds the one that its token pins. A client that renews its certificate presents it to `check`.
pub fn join_server_config(
    own: &KeyPairChain,
    trust_store: &TrustStore,
    check: ClientCheck,
) -> Result<ServerConfig, rustls::Error> {
    let roots = match trust_store.former_roots.first() {
        Some(first_root) => vec![first_root.clone()],
        None => trust_store.all_roots(),
    };
    let chain = [&own.chain.certificates[..], &roots].concat();
    let mut verifier = ChainVerifier::of_clients(check);
    verifier.is_mandatory = false;

    let mut server = tls13_server()?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(chain, own.key.private_der())?;
    never_resume(&mut server);
    server.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
    Ok(server)
}

/// Restricts key exchange to X25519, with ML-KEM if the peer offers it. Otherwise unauthenticated
/// clients could force the much more expensive P-384.
pub(super) fn peer_server(
    policy: &TlsPolicy,
) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, rustls::Error> {
    let provider = CryptoProvider {
        kx_groups: vec![kx_group::X25519MLKEM768, kx_group::X25519],
        ..policy.provider()
    };
    ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&policy.versions())
}

pub(super) fn tls13_server() -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, rustls::Error> {
    peer_server(&TlsPolicy {
        min_version: TlsVersion::V13,
        ..TlsPolicy::default()
    })
}

pub(super) fn tls13_client() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, rustls::Error> {
    ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])
}

pub(super) fn never_resume(server: &mut ServerConfig) {
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
}
