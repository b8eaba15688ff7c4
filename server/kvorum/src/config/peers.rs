//! Settings of the peer transport.

use kvorum_member::peer::PeerTls;
use kvorum_pki::tls::TlsPolicy;

use super::advertise::AdvertiseAddress;
use super::cluster::ClusterSettings;
use super::options;
use super::parser::ConfigParser;
use super::url::{ListenUrl, Scheme};
use crate::config::certificates::tls;

/// Options of the peer transport.
#[derive(Clone, Debug)]
pub(crate) struct PeerSettings {
    /// Advertised peer URLs; empty for the bound addresses.
    pub(crate) advertise: Vec<String>,
    /// The URLs come from `advertise` and replace those in the member list. etcd's setting counts at the first start only.
    pub(crate) is_announced: bool,
    /// TLS options for `https://` URLs.
    pub(crate) tls: Option<PeerTls>,
    /// Certificate files, if given.
    pub(crate) tls_files: Option<tls::TlsFilePaths>,
    /// Permits `http://` URLs.
    pub(crate) allow_plain: bool,
}

/// Parses the settings; `listen` is the value of `listen-peer-urls`.
pub(super) fn read(
    reader: &mut ConfigParser,
    listen: &[ListenUrl],
    policy: &TlsPolicy,
    cluster: Option<&ClusterSettings>,
    advertised: Option<&AdvertiseAddress>,
) -> Option<PeerSettings> {
    let announced = advertised.filter(|_| !reader.is_set(options::INITIAL_ADVERTISE_PEER_URLS));
    let advertise = match announced {
        Some(announced) => Some(announced.peer_urls()),
        None => reader.advertise_urls(options::INITIAL_ADVERTISE_PEER_URLS),
    };
    let allow_plain = reader.flag(options::PEER_ALLOW_PLAIN)?;

    if reader.flag(options::PEER_CLIENT_CERT_AUTH)? {
        // No other value is supported.
    } else {
        reader.add_error(
            options::PEER_CLIENT_CERT_AUTH,
            "members always verify each other's certificates: leave it out, or use true",
        );
    }

    let (tls, tls_files) = tls::read_peers(reader, policy).unzip();
    let advertise = advertise?;
    let others = cluster.map_or(0, |cluster| cluster.initial.len()) > 1;
    if others && listen.is_empty() && reader.unix_urls(options::LISTEN_PEER_URLS).is_empty() {
        reader.add_error(
            options::LISTEN_PEER_URLS,
            "initial-cluster names other members, which must reach this one: give the address to listen on",
        );
    }

    check_plain(reader, listen, &advertise, allow_plain);
    if advertised.is_none() {
        check_advertised(reader, listen);
    }

    Some(PeerSettings {
        advertise,
        is_announced: announced.is_some(),
        tls,
        tls_files,
        allow_plain,
    })
}

/// Rejects plaintext peer URLs unless they are permitted: any client that can connect to one can read and change all
/// data.
fn check_plain(
    reader: &mut ConfigParser,
    listen: &[ListenUrl],
    advertise: &[String],
    allowed: bool,
) {
    if allowed {
        return;
    }

    let reason = "every client that reaches a plain peer address can read and change everything: use https:// with \
                  --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, or --peer-allow-plain=true on a \
                  network that nobody else can reach";
    if listen.iter().any(|url| url.scheme == Scheme::Http) {
        reader.add_error(options::LISTEN_PEER_URLS, reason);
    } else if !listen.is_empty() && advertise.iter().any(|url| url.starts_with("http://")) {
        reader.add_error(options::INITIAL_ADVERTISE_PEER_URLS, reason);
    }
}

/// Checks that the advertised peer URLs contain a usable address, which "all addresses" is not.
fn check_advertised(reader: &mut ConfigParser, listen: &[ListenUrl]) {
    let everywhere = listen.iter().any(|url| url.address.ip().is_unspecified());
    if everywhere && !reader.is_set(options::INITIAL_ADVERTISE_PEER_URLS) {
        reader.add_error(
            options::LISTEN_PEER_URLS,
            "other members need an address that they can connect to: add --initial-advertise-peer-urls",
        );
    }
}
