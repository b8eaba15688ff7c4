//! Subject alternative names for a member's certificates.

use std::collections::BTreeSet;

use rustls::pki_types::DnsName;

use crate::config::HostSettings;
use crate::listeners::AdvertisedUrls;

/// Included in every certificate, for local clients.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Returns the names for the certificates of this member, without duplicates.
pub(crate) fn certificate_names(settings: &HostSettings, urls: &AdvertisedUrls) -> Vec<String> {
    let host_name = rustix::system::uname();
    let host_name = host_name.nodename().to_string_lossy().into_owned();
    let advertised = (settings.advertise_client_urls.iter()).chain(&settings.peers.advertise);
    let bound = (urls.clients.iter())
        .chain(&urls.metrics)
        .chain(&urls.peers)
        .chain(&urls.console);
    let mut names: BTreeSet<String> = advertised
        .chain(bound)
        .filter_map(|url| host(url))
        .collect();
    names.extend(settings.trust.extra_names.iter().cloned());
    names.extend(LOCAL.map(str::to_owned));
    names.extend(is_dns_name(&host_name).then_some(host_name));
    names.into_iter().collect()
}

/// Returns the host of a URL; `None` for a wildcard address.
fn host(url: &str) -> Option<String> {
    let (_, authority) = url.split_once("://")?;
    let (host, _) = authority.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let ip = host.parse::<std::net::IpAddr>();
    let unspecified = ip.is_ok_and(|ip| ip.is_unspecified());
    (!unspecified && !host.is_empty()).then(|| host.to_ascii_lowercase())
}

/// Returns `true` if a host name is valid in a certificate. Some clients reject underscores.
fn is_dns_name(text: &str) -> bool {
    DnsName::try_from(text).is_ok() && !text.contains('_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_host_from_url() {
        for (url, expected) in [
            ("https://10.0.0.1:2379", Some("10.0.0.1")),
            ("https://Node1.Example:2379", Some("node1.example")),
            ("https://[fd00::1]:2379", Some("fd00::1")),
            ("https://0.0.0.0:2379", None),
            ("https://[::]:2379", None),
            ("nonsense", None),
        ] {
            assert_eq!(host(url).as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn rejects_invalid_dns_names() {
        assert!(is_dns_name("node-1.example"));
        for invalid in ["", "a_b", "-a", "a..b", &"a".repeat(64)] {
            assert!(!is_dns_name(invalid), "{invalid:?}");
        }
    }
}
