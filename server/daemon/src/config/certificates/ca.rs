//! Cluster CA settings and certificate lifetimes.

use kvorum_settings as catalog;
use kvorum_trust::CertificateLifetimes;
use rustls::pki_types::ServerName;

use super::tls;
use crate::config::cluster::ClusterSettings;
use crate::config::error::InvalidValue;
use crate::config::parser::{ConfigParser, split};
use crate::config::url::{ListenUrl, ListenUrls, Scheme};

/// Which listeners use the cluster CA, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaConfig {
    /// The client listener uses a certificate from the cluster CA.
    pub(crate) clients: bool,
    /// The peer listener uses a certificate from the cluster CA.
    pub(crate) peers: bool,
    /// The console uses a certificate from the cluster CA.
    pub(crate) console: bool,
    /// Clients must present a certificate; otherwise it is optional.
    pub client_cert_auth: bool,
    pub lifetimes: CertificateLifetimes,
    /// DNS names and addresses for the certificates, besides those of the URLs.
    pub(crate) extra_names: Vec<String>,
}

impl CaConfig {
    /// Returns `true` if any listener uses the cluster CA.
    pub(crate) fn is_enabled(&self) -> bool {
        self.clients || self.peers || self.console
    }
}

/// Parses the settings. Listeners without certificate files use the cluster CA.
pub(crate) fn read(
    parser: &mut ConfigParser,
    listen: Option<&ListenUrls>,
    cluster: Option<&ClusterSettings>,
    client_files: Option<&tls::TlsFilePaths>,
    peer_files: Option<&tls::TlsFilePaths>,
) -> Option<CaConfig> {
    let client_cert_auth = client_cert_auth(parser, client_files)?;
    let lifetimes = CertificateLifetimes {
        node: parser.duration(catalog::MEMBER_CERT_TTL)?,
        client: parser.duration(catalog::CLIENT_CERT_TTL)?,
        console: parser.duration(catalog::CONSOLE_CERT_TTL)?,
    };

    let listen = listen?;
    let secure = |url: &ListenUrl| url.scheme == Scheme::Https;
    let settings = CaConfig {
        clients: client_files.is_none()
            && (listen.clients.iter().any(|client| client.tls)
                || listen.metrics.iter().any(secure)
                || listen
                    .unix_clients
                    .iter()
                    .chain(&listen.unix_metrics)
                    .any(|url| url.tls)),
        peers: peer_files.is_none()
            && (listen.peers.iter().any(secure) || listen.unix_peers.iter().any(|url| url.tls)),
        console: client_files.is_none() && listen.console.as_ref().is_some_and(secure),
        client_cert_auth,
        lifetimes,
        extra_names: extra_names(parser)?,
    };
    if !settings.extra_names.is_empty() && !settings.is_enabled() {
        parser.add_warning(
            catalog::TLS_SAN,
            "has no effect, because no listener uses the cluster CA",
        );
    }

    let is_static_bootstrap =
        cluster.is_some_and(|cluster| cluster.is_initial_cluster() && cluster.initial.len() > 1);
    if is_static_bootstrap && settings.console && !settings.clients && !settings.peers {
        parser.add_error(
            catalog::LISTEN_CONSOLE_URL,
            "the console's certificate would come from the cluster CA, but members that bootstrap together would each \
             create their own CA; provide a certificate (--cert-file, --key-file), set this to none, or use http:// on \
             loopback with --console-allow-plaintext",
        );
    } else if is_static_bootstrap && settings.is_enabled() {
        parser.add_error(
            catalog::INITIAL_CLUSTER,
            "each of these members would create its own CA; start the first one alone and add the others with `kvorum \
             join`, or provide certificates (--cert-file, --peer-cert-file and the related settings). To keep running \
             without TLS, use http:// in all URLs with --client-allow-plaintext=true and --peer-allow-plaintext=true",
        );
    }

    Some(settings)
}

fn extra_names(parser: &mut ConfigParser) -> Option<Vec<String>> {
    if !parser.is_set(catalog::TLS_SAN) {
        return Some(Vec::new());
    }

    let parse = |name: &str| match ServerName::try_from(name) {
        Ok(_) => Ok(name.to_ascii_lowercase()),
        Err(_) => Err(InvalidValue::new(format!(
            "{name:?} is not a DNS name or IP address; omit any scheme and port"
        ))),
    };
    parser.read(catalog::TLS_SAN, |text| split(text).map(parse).collect())
}

/// Returns whether clients must present a certificate. With certificate files, `trusted-ca-file` determines this, and
/// `client-cert-auth` must not contradict it.
fn client_cert_auth(parser: &mut ConfigParser, files: Option<&tls::TlsFilePaths>) -> Option<bool> {
    let key = catalog::CLIENT_CERT_AUTH;
    let Some(files) = files else {
        return if parser.is_set(key) {
            parser.flag(key)
        } else {
            Some(true)
        };
    };

    let has_trusted_ca = files.trusted_ca.is_some();
    if parser.etcd.is_some() && parser.is_set(key) {
        return Some(has_trusted_ca || parser.flag(key)?);
    }

    if parser.is_set(key) && parser.flag(key)? != has_trusted_ca {
        let reason = if has_trusted_ca {
            "conflicts with trusted-ca-file, which requires client certificates; remove one of the two"
        } else {
            "requires trusted-ca-file, the CA that signs client certificates"
        };
        parser.add_error(key, reason);
        return None;
    }

    Some(has_trusted_ca)
}
