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

    // Not a lookup, which would make the certificate depend on the name server. Many containers have no such file.
    let hosts_file = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    names.extend(full_names(&hosts_file, &host_name));
    names.extend(is_dns_name(&host_name).then_some(host_name));
    names.into_iter().collect()
}

/// Returns the full names of this host in the text of `/etc/hosts`. On a line with its name, those are the first name, which
/// `hostname -f` prints, and any that add a domain to its name.
fn full_names(hosts_file: &str, host_name: &str) -> Vec<String> {
    let host_name = host_name.to_ascii_lowercase();
    let prefix = format!("{host_name}.");

    let mut found = Vec::new();
    for line in hosts_file.to_ascii_lowercase().lines() {
        let entry = line.split_once('#').map_or(line, |(entry, _comment)| entry);
        let names: Vec<_> = entry.split_whitespace().skip(1).collect();
        if names.contains(&host_name.as_str()) {
            let own = names
                .iter()
                .filter(|name| **name == names[0] || name.starts_with(&prefix));
            found.extend(own.map(ToString::to_string));
        }
    }

    found.retain(|name| name.contains('.') && is_dns_name(name));
    found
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

    #[test]
    fn finds_only_the_full_names_of_this_host() {
        let hosts = "127.0.0.1 localhost kv1\n10.0.0.1\tBox.example kv1 kv1.site db.site\n\
                 10.0.0.2 kv2.site kv2 # not kv1\n10.9.0.1 kv1.other\n#10.0.0.3 kv1.old kv1";
        assert_eq!(full_names(hosts, "KV1"), ["box.example", "kv1.site"]);
    }
}
