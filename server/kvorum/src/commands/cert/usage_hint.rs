//! Usage hint for a new certificate, as commands to paste.

use std::net::IpAddr;
use std::path::Path;

use kvorum_pki::{KeyPairChain, shell_quote as word};

use super::OutputFiles;
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;

/// Returns the environment variables and flags for etcdctl and curl.
pub(super) fn usage_hint(
    output: &OutputFiles,
    user: &str,
    bundle: &KeyPairChain,
    addresses: &[String],
) -> String {
    let [key, cert, ca] = [&output.key, &output.cert, &output.ca].map(|path| quoted(path));
    let urls: Vec<String> = addresses.iter().map(|address| url(address)).collect();
    let urls = word(&urls.join(","));
    let user = escape_for_terminal(user);
    let until = time::format_utc(bundle.chain.validity.not_after_unix);
    format!(
        "{cert} and its key {key} identify the user {user} until {until}; {ca} contains the trusted roots\n\n\
         etcdctl:\n  ETCDCTL_API=3 etcdctl --endpoints={urls} --cacert={ca} --cert={cert} --key={key} endpoint \
         health\n\n\
         kube-apiserver:\n  --etcd-servers={urls} --etcd-cafile={ca} --etcd-certfile={cert} --etcd-keyfile={key}\n"
    )
}

/// Returns the URLs that other machines can use, if there are any: over TLS, and not on loopback.
pub(super) fn from_elsewhere(mut urls: Vec<String>) -> Vec<String> {
    let keep = |urls: &mut Vec<String>, is_good: fn(&String) -> bool| {
        if urls.iter().any(is_good) {
            urls.retain(is_good);
        }
    };
    keep(&mut urls, |url| url.starts_with("https://"));
    keep(&mut urls, |url| !is_loopback(url));
    urls
}

/// Returns the client URLs of the voters that other machines can use.
pub(super) fn of_voters(members: Vec<kvorum_proto::etcdserverpb::Member>) -> Vec<String> {
    let voters = members.into_iter().filter(|member| !member.is_learner);
    from_elsewhere(voters.flat_map(|member| member.client_ur_ls).collect())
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
    word(&path.to_string_lossy())
}

/// Quotes an argument for a shell, and keeps one that begins with a dash from being read as a flag.
pub(in crate::commands) fn operand(text: &str) -> String {
    if text.starts_with('-') {
        format!("-- {}", word(text))
    } else {
        word(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_with_blanks_survive_a_shell() {
        assert_eq!(quoted(Path::new("/a/b.key")), "/a/b.key");
        assert_eq!(quoted(Path::new("/a b/it's")), "'/a b/it'\\''s'");
        assert_eq!(operand("a b"), "'a b'");
        assert_eq!(operand("-x"), "-- -x");
        assert_eq!(url("a:1"), "https://a:1");
        assert_eq!(url("https://a:1"), "https://a:1");
    }

    #[test]
    fn a_client_elsewhere_is_told_what_it_can_reach() {
        let best = |urls: &[&str]| from_elsewhere(urls.iter().map(|&url| url.to_owned()).collect());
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
