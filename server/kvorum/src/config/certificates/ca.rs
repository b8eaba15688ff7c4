//! Settings of the cluster CA, with the lifetimes of its certificates.

use std::time::Duration;

use kvorum_member::ca::CertificateLifetimes;

use super::tls;
use crate::config::cluster::ClusterSettings;
use crate::config::parser::ConfigParser;
use crate::config::settings::ListenUrls;
use crate::config::url::{ListenUrl, Scheme};
use crate::config::{options, units};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Use of the cluster CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CaConfig {
    /// The client listener uses a certificate of the cluster CA.
    pub(crate) clients: bool,
    /// The peer listener uses a certificate of the cluster CA.
    pub(crate) peers: bool,
    /// The console uses a certificate of the cluster CA.
    pub(crate) console: bool,
    /// Clients must present a certificate; otherwise it is optional.
    pub(crate) client_cert_auth: bool,
    /// Lifetimes of the certificates.
    pub(crate) lives: CertificateLifetimes,
}

impl CaConfig {
    /// Returns `true` if any listener uses the cluster CA.
    pub(crate) fn is_enabled(&self) -> bool {
        self.clients || self.peers || self.console
    }
}

/// Parses the settings. Listeners without certificate files use the cluster CA.
pub(crate) fn read(
    reader: &mut ConfigParser,
    listen: Option<&ListenUrls>,
    cluster: Option<&ClusterSettings>,
    client_files: Option<&tls::TlsFilePaths>,
    peer_files: Option<&tls::TlsFilePaths>,
) -> Option<CaConfig> {
    let client_cert_auth = client_cert_auth(reader, client_files)?;
    let lives = CertificateLifetimes {
        node: life(reader, options::NODE_CERT_LIFE, 3650 * DAY)?,
        client: life(reader, options::CLIENT_CERT_LIFE, 3650 * DAY)?,
        // Browsers accept no longer lifetimes.
        console: life(reader, options::CONSOLE_CERT_LIFE, 397 * DAY)?,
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
        lives,
    };

    let is_one_of_many =
        cluster.is_some_and(|cluster| cluster.is_initial_cluster() && cluster.initial.len() > 1);
    if is_one_of_many && settings.console && !settings.clients && !settings.peers {
        reader.add_error(
            options::LISTEN_CONSOLE_URL,
            "its certificate comes from the cluster's own certificate authority, and members that start together would \
             each create one: give certificates (--cert-file, --key-file), or use none, or http:// on loopback with \
             --console-allow-plain",
        );
    } else if is_one_of_many && settings.is_enabled() {
        reader.add_error(
            options::INITIAL_CLUSTER,
            "each of these members would create its own certificate authority: start the first one alone and add the \
             others with `kvorum join`, or give certificates (--cert-file and --peer-cert-file with the files that \
             belong to them). A cluster that ran without TLS continues so with http:// in all URLs, \
             --client-allow-plain=true and --peer-allow-plain=true",
        );
    }

    Some(settings)
}

/// Returns whether clients must present a certificate. With certificate files this follows from the file of trusted
/// client roots, which the setting must not contradict.
fn client_cert_auth(reader: &mut ConfigParser, files: Option<&tls::TlsFilePaths>) -> Option<bool> {
    let key = options::CLIENT_CERT_AUTH;
    let Some(files) = files else {
        return if reader.is_set(key) {
            reader.flag(key)
        } else {
            Some(true)
        };
    };

    let shown = files.trusted_ca.is_some();
    if reader.etcd.is_some() && reader.is_set(key) {
        return Some(shown || reader.flag(key)?);
    }

    if reader.is_set(key) && reader.flag(key)? != shown {
        let reason = if shown {
            "trusted-ca-file means that clients must present a certificate: remove one of the two"
        } else {
            "needs trusted-ca-file, the certificate authority that signs the clients' certificates"
        };
        reader.add_error(key, reason);
        return None;
    }

    Some(shown)
}

fn life(reader: &mut ConfigParser, key: &'static str, max: Duration) -> Option<Duration> {
    let min = Duration::from_secs(30);
    reader.read(key, |text| {
        let value = units::days(text)?;
        if (min..=max).contains(&value) {
            Ok(value)
        } else {
            Err(format!(
                "must be from {} to {}d",
                units::show_duration(min),
                max.as_secs() / DAY.as_secs()
            ))
        }
    })
}
