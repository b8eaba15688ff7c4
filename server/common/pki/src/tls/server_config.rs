//! TLS configurations of the client listener and the console.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::{ResolvesServerCert, WantsServerCert};
use rustls::sign::SingleCertAndKey;
use rustls::{ConfigBuilder, RootCertStore, ServerConfig, WantsVerifier};

use super::policy::TlsPolicy;
use super::verifier::{ChainVerifier, ClientCheck};
use crate::{KeyPairChain, PkiError, TrustStore};

/// Returns the configuration of the client listener. Clients must present a certificate if `client_cert_auth` is set, and
/// may do so otherwise. `protocols` are the offered ALPN names, the preferred one first.
pub fn client_server_config(
    policy: &TlsPolicy,
    key_pair_chain: &KeyPairChain,
    check: ClientCheck,
    client_cert_auth: bool,
    protocols: &[&[u8]],
) -> Result<ServerConfig, PkiError> {
    let mut verifier = ChainVerifier::of_clients(check);
    verifier.is_mandatory = client_cert_auth;
    let builder = versions(policy)?.with_client_cert_verifier(Arc::new(verifier));
    Ok(finish(
        builder,
        static_resolver(key_pair_chain)?,
        protocols,
    )?)
}

/// Returns the configuration of the console listener. With `clients`, client certificates are optional, for
/// administrators; otherwise, none are requested. The names of the cluster's CAs are sent, so that a browser asks its
/// user only if there is a matching certificate.
pub fn console_server_config(
    policy: &TlsPolicy,
    certificates: Arc<dyn ResolvesServerCert>,
    clients: Option<(&TrustStore, ClientCheck)>,
    protocols: &[&[u8]],
) -> Result<ServerConfig, PkiError> {
    let Some((trust_store, check)) = clients else {
        let builder = versions(policy)?.with_no_client_auth();
        return Ok(finish(builder, certificates, protocols)?);
    };

    let mut hints = RootCertStore::empty();
    let roots = trust_store.all_roots();
    let cas = roots
        .iter()
        .chain(&trust_store.former_roots)
        .chain(&trust_store.intermediates);

    // Unparsable certificates are skipped here; the verification reports them.
    hints.add_parsable_certificates(cas.cloned());
    let mut verifier = ChainVerifier::of_clients(check);
    verifier.is_mandatory = false;
    verifier.hints = hints.subjects();
    let builder = versions(policy)?.with_client_cert_verifier(Arc::new(verifier));
    Ok(finish(builder, certificates, protocols)?)
}

/// Returns a resolver that always selects this certificate.
pub fn static_resolver(
    key_pair_chain: &KeyPairChain,
) -> Result<Arc<dyn ResolvesServerCert>, PkiError> {
    let certified = key_pair_chain.to_certified_key()?;
    Ok(Arc::new(SingleCertAndKey::from(certified)))
}

pub(super) fn versions(
    policy: &TlsPolicy,
) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, rustls::Error> {
    ServerConfig::builder_with_provider(Arc::new(policy.provider()))
        .with_protocol_versions(&policy.versions())
}

pub(super) fn finish(
    builder: ConfigBuilder<ServerConfig, WantsServerCert>,
    certificates: Arc<dyn ResolvesServerCert>,
    protocols: &[&[u8]],
) -> Result<ServerConfig, rustls::Error> {
    let mut config = builder.with_cert_resolver(certificates);
    // Sessions are stored by the clients, encrypted with keys that exist as long as this configuration. After a
    // replacement, old sessions cannot be resumed.
    config.ticketer = Ticketer::new()?;
    // Each ticket has a copy of the client's certificates, and each handshake renews it.
    config.send_tls13_tickets = 1;
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    Ok(config)
}
