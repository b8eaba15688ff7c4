//! Starts the peer transport.

use std::io;

use kvorum_peer::{PeerListener, PeerOptions, Peers};
use kvorum_trust::CertificateManager;

use crate::config::HostSettings;
use crate::listeners::AdvertisedUrls;

/// Returns the advertised peer URLs; empty without a peer listener.
fn advertised(settings: &HostSettings, urls: &AdvertisedUrls) -> Vec<String> {
    match settings.peers.advertise.as_slice() {
        [] => urls.peers.clone(),
        urls => urls.to_vec(),
    }
}

/// Returns the advertised peer URLs that are known without binding.
pub fn peer_urls(settings: &HostSettings) -> Vec<String> {
    let bound = || settings.listen.peers.iter();
    if settings.peers.advertise.is_empty() {
        bound()
            .filter(|url| url.address.port() != 0 && !url.address.ip().is_unspecified())
            .map(ToString::to_string)
            .collect()
    } else {
        settings.peers.advertise.clone()
    }
}

/// Returns the peer URLs from which the member ID is derived.
pub(super) fn identifying_urls(settings: &HostSettings, urls: &AdvertisedUrls) -> Vec<String> {
    match advertised(settings, urls) {
        // Without a peer URL, the ID is derived from etcd's default URL.
        urls if urls.is_empty() => kvorum_member::MemberOptions::default().peer_urls,
        urls => urls,
    }
}

/// Starts the transport. Certificate files take precedence over the cluster CA.
pub(super) fn start(
    settings: &HostSettings,
    urls: &AdvertisedUrls,
    listeners: Vec<PeerListener>,
    certificates: Option<&CertificateManager>,
) -> io::Result<Peers> {
    if let Some(manager) = certificates {
        manager
            .listeners
            .peer
            .set_formation(settings.formation.clone());
    }

    Peers::start(PeerOptions {
        listeners,
        tls: settings
            .peers
            .tls
            .clone()
            .or(certificates.map(|manager| manager.listeners.peer.clone())),
        clock: certificates
            .map(|manager| manager.clock().clone())
            .unwrap_or_default(),
        allow_plaintext: settings.peers.allow_plaintext,
        advertise_urls: advertised(settings, urls),
        announces_urls: settings.peers.is_announced,
        address_cache_dir: (!settings.peers.is_self_signed).then(|| settings.data_dir.clone()),
        feature_level_limit: settings.feature_level_limit,
        election_timeout: settings.timing.election_timeout,
        ..PeerOptions::default()
    })
}
