//! The URLs that etcd computes if they are not set. (etcd: `UpdateDefaultClusterFromName` in server/embed/config.go)

use std::net::SocketAddr;

use kvorum_settings::{
    ADVERTISE_CLIENT_URLS, INITIAL_ADVERTISE_PEER_URLS, INITIAL_CLUSTER, LISTEN_CLIENT_URLS,
    LISTEN_PEER_URLS,
};

use crate::config::parser::split;
use crate::config::sources::Collected;
use crate::config::url::{self, ListenUrl};
use crate::host::network;

const CLIENT_URL: &str = "http://localhost:2379";
const PEER_URL: &str = "http://localhost:2380";

/// Returns the defaults of the peer URLs for the member `name`.
pub(super) fn peers(collected: &Collected, name: &str) -> [(&'static str, String); 2] {
    // etcd advertises the host's address, and requires the member's entry to resolve to it. The entry itself needs no lookup.
    let advertised = collected
        .get(LISTEN_PEER_URLS)
        .and_then(wildcard)
        .map(|listener| own_entry(collected, name).unwrap_or_else(|| at_default_address(listener)));

    [
        (LISTEN_PEER_URLS, PEER_URL.to_owned()),
        (
            INITIAL_ADVERTISE_PEER_URLS,
            advertised.unwrap_or_else(|| PEER_URL.to_owned()),
        ),
    ]
}

/// Returns the defaults of the client URLs. Listeners at specific addresses need none, because they are advertised as they are.
pub(super) fn clients(collected: &Collected) -> Vec<(&'static str, String)> {
    match collected.get(LISTEN_CLIENT_URLS).map(wildcard) {
        None => vec![
            (LISTEN_CLIENT_URLS, CLIENT_URL.to_owned()),
            (ADVERTISE_CLIENT_URLS, CLIENT_URL.to_owned()),
        ],
        Some(Some(listener)) => vec![(ADVERTISE_CLIENT_URLS, at_default_address(listener))],
        Some(None) => Vec::new(),
    }
}

/// Returns the first of these listeners that accepts connections at all addresses.
fn wildcard(urls: &str) -> Option<ListenUrl> {
    split(urls)
        .flat_map(url::listen)
        .find(|url| url.address.ip().is_unspecified())
}

/// Returns the valid URLs of the member `name` in `initial-cluster`.
fn own_entry(collected: &Collected, name: &str) -> Option<String> {
    let urls: Vec<_> = split(collected.get(INITIAL_CLUSTER)?)
        .filter_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
        .flat_map(url::advertise_any_port)
        .collect();
    (!urls.is_empty()).then(|| urls.join(","))
}

fn at_default_address(listener: ListenUrl) -> String {
    let scheme = listener.scheme.name();
    let port = listener.address.port();
    match network::default_address() {
        Some(ip) => format!("{scheme}://{}", SocketAddr::new(ip, port)),
        None => format!("{scheme}://localhost:{port}"),
    }
}
