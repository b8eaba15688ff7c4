//! Prints ready-to-paste commands and flags for a new certificate.

use std::net::IpAddr;
use std::path::Path;

use kvorum_pki::KeyPairChain;
use kvorum_types::shell_quote;

use super::OutputFiles;
use crate::output::escape::escape_for_terminal;

/// Returns the flags for etcdctl, and optionally for kube-apiserver.
pub(super) fn usage_hint(
    output: &OutputFiles,
    bundle: &KeyPairChain,
    addresses: &[String],
    suits_kubernetes: bool,
) -> String {
    let [key, cert, ca] = [&output.key, &output.cert, &output.ca].map(|path| quoted(path));
    let urls: Vec<String> = addresses.iter().map(|address| url(address)).collect();
    let urls = shell_quote(&urls.join(","));
    let user = escape_for_terminal(&output.user);
    let expiry = bundle.chain.validity.not_after;

    let mut text = format!(
        "Wrote certificate {cert} and key {key} for user {user}, valid until {expiry}. Trusted roots: {ca}\n\n\
         etcdctl (the manual's Clients page has examples for Go, Python, Java and Node.js):\n  \
         etcdctl --endpoints={urls} --cacert={ca} --cert={cert} --key={key} endpoint health\n"
    );
    if suits_kubernetes {
        text += &format!(
            "\nkube-apiserver, if this user has access to /registry/:\n  \
             --etcd-servers={urls} --etcd-cafile={ca} --etcd-certfile={cert} --etcd-keyfile={key}\n\
             Unless it has all keys, it may not compact. Add --etcd-compaction-interval=0 then, and leave kvorum's automatic \
             compaction on.\n"
        );
    }
    text
}

/// Narrows the URLs to those that remote clients can use (TLS, not loopback), unless that would leave none.
pub(super) fn prefer_remote(mut urls: Vec<String>) -> Vec<String> {
    let prefer = |urls: &mut Vec<String>, predicate: fn(&String) -> bool| {
        if urls.iter().any(predicate) {
            urls.retain(predicate);
        }
    };
    prefer(&mut urls, |url| url.starts_with("https://"));
    prefer(&mut urls, |url| !is_loopback(url));
    urls
}

/// Returns the voters' client URLs, preferring those that remote clients can use.
pub(super) fn voter_urls(members: Vec<kvorum_proto::etcdserverpb::Member>) -> Vec<String> {
    let voters = members.into_iter().filter(|member| !member.is_learner);
    prefer_remote(voters.flat_map(|member| member.client_urls).collect())
}

fn is_loopback(url: &str) -> bool {
    let address = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

fn url(address: &str) -> String {
    if address.contains("://") {
        address.to_owned()
    } else {
        format!("https://{address}")
    }
}

fn quoted(path: &Path) -> String {
    shell_quote(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_paths_for_shell() {
        assert_eq!(quoted(Path::new("/a/b.key")), "/a/b.key");
        assert_eq!(quoted(Path::new("/a b/it's")), "'/a b/it'\\''s'");
        assert_eq!(url("a:1"), "https://a:1");
        assert_eq!(url("https://a:1"), "https://a:1");
    }

    #[test]
    fn prefers_remote_tls_urls() {
        let best = |urls: &[&str]| prefer_remote(urls.iter().map(|&url| url.to_owned()).collect());
        let all = [
            "https://127.0.0.1:1",
            "http://10.0.0.1:2",
            "https://10.0.0.1:1",
            "https://[::1]:1",
            "https://b:1",
        ];
        assert_eq!(best(&all), ["https://10.0.0.1:1", "https://b:1"]);
        assert_eq!(best(&all[..1]), ["https://127.0.0.1:1"]);
        assert!(best(&[]).is_empty());
    }
}
