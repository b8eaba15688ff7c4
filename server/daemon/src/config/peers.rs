//! Peer transport settings.

use kvorum_peer::PeerTls;
use kvorum_pki::tls::TlsPolicy;
use kvorum_settings as catalog;

use super::advertise::AdvertiseAddress;
use super::cluster::ClusterSettings;
use super::parser::ConfigParser;
use super::url::{ListenUrl, Scheme};
use crate::config::certificates::tls;

#[derive(Clone, Debug)]
pub struct PeerSettings {
    /// Advertised peer URLs; empty for the bound addresses.
    pub(crate) advertise: Vec<String>,
    /// The URLs come from `advertise` and update the member list on every start, unlike `initial-advertise-peer-urls`.
    pub(crate) is_announced: bool,
    /// TLS options for `https://` URLs.
    pub(crate) tls: Option<PeerTls>,
    /// Certificate files, if configured.
    pub tls_files: Option<tls::TlsFilePaths>,
    /// True if the certificates are self-signed, so that they do not identify a peer.
    pub(crate) is_self_signed: bool,
    /// Permits `http://` URLs.
    pub allow_plaintext: bool,
}

/// Parses the settings; `listen` is the value of `listen-peer-urls`.
pub(crate) fn read(
    parser: &mut ConfigParser,
    listen: &[ListenUrl],
    policy: &TlsPolicy,
    cluster: Option<&ClusterSettings>,
    advertised: Option<&AdvertiseAddress>,
) -> Option<PeerSettings> {
    let announced = advertised.filter(|_| !parser.is_set(catalog::INITIAL_ADVERTISE_PEER_URLS));
    let advertise = match announced {
        Some(announced) => Some(announced.peer_urls()),
        None => parser.advertise_urls(catalog::INITIAL_ADVERTISE_PEER_URLS),
    };
    let allow_plaintext = parser.flag(catalog::PEER_ALLOW_PLAINTEXT)?;

    if !parser.flag(catalog::PEER_CLIENT_CERT_AUTH)? {
        parser.add_error(
            catalog::PEER_CLIENT_CERT_AUTH,
            "cannot be disabled: members always verify each other's certificates",
        );
    }

    let (tls, tls_files) = tls::read_peers(parser, policy).unzip();
    let tls_files = tls_files.or_else(|| tls::unread_paths(parser, &tls::PEERS));
    let advertise = advertise?;
    let has_peers = cluster.map_or(0, |cluster| cluster.initial.len()) > 1;
    if has_peers && listen.is_empty() && parser.unix_urls(catalog::LISTEN_PEER_URLS).is_empty() {
        parser.add_error(
            catalog::LISTEN_PEER_URLS,
            "required, because initial-cluster lists other members",
        );
    }

    check_plain(parser, listen, &advertise, allow_plaintext);
    if advertised.is_none() {
        check_advertised(parser, listen);
    }

    Some(PeerSettings {
        advertise,
        is_announced: announced.is_some(),
        tls,
        tls_files,
        is_self_signed: parser.etcd.is_some_and(|rules| rules.peer_auto_tls),
        allow_plaintext,
    })
}

/// Rejects plaintext peer URLs unless explicitly allowed, because they are unauthenticated.
fn check_plain(
    parser: &mut ConfigParser,
    listen: &[ListenUrl],
    advertise: &[String],
    allowed: bool,
) {
    if allowed {
        return;
    }

    let reason = "anyone who can reach a plaintext peer URL can read and modify all data; use https:// with \
                  --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, or --peer-allow-plaintext=true on a \
                  trusted network";
    if listen.iter().any(|url| url.scheme == Scheme::Http) {
        parser.add_error(catalog::LISTEN_PEER_URLS, reason);
    } else if !listen.is_empty() && advertise.iter().any(|url| url.starts_with("http://")) {
        parser.add_error(catalog::INITIAL_ADVERTISE_PEER_URLS, reason);
    }
}

/// Requires advertised peer URLs when listening on a wildcard address.
fn check_advertised(parser: &mut ConfigParser, listen: &[ListenUrl]) {
    let is_wildcard = listen.iter().any(|url| url.address.ip().is_unspecified());
    if is_wildcard && !parser.is_set(catalog::INITIAL_ADVERTISE_PEER_URLS) {
        parser.add_error(
            catalog::LISTEN_PEER_URLS,
            "a wildcard address cannot be advertised to peers; add --initial-advertise-peer-urls",
        );
    }
}
