//! URLs at which a peer is dialed.
//!
//! The member list can only change with a quorum, and the quorum may depend on the member that has moved. An address
//! that is learned in another way is therefore used immediately, as a *hint*. This is safe because peers are identified
//! by their certificates: a wrong hint only fails a handshake.
//!
//! A hint is meant to be committed. With etcd's procedures, the operator changes the list instead, before or after the
//! member restarts, and a member that was down has an outdated one. Each peer therefore *reports* its URLs when it connects.
//! They are dialed only if the others fail, and are never committed.

use kvorum_core::MemberId;
use kvorum_core::membership::PeerUrl;

/// Maximum number of URLs in a hint, as each may cost a connection timeout.
const HINT_URLS_MAX: usize = 8;

/// Returns the URL that is listed for a member whose address another member has taken. It never resolves (RFC 2606).
pub fn placeholder_url(id: MemberId) -> String {
    format!("https://moved-{:x}.invalid:2380", id.0)
}

/// Returns `true` for a URL from [`placeholder_url`].
pub fn is_placeholder(url: &PeerUrl) -> bool {
    url.host.starts_with("moved-") && url.host.ends_with(".invalid")
}

/// URLs of one peer.
#[derive(Debug, Default)]
pub(crate) struct PeerAddresses {
    listed: Vec<PeerUrl>,
    /// Empty unless the peer is known to be at a different address than the listed one.
    hint: Vec<PeerUrl>,
    /// The peer's last announcement, until the member list moves it to another address.
    announced: Vec<PeerUrl>,
    /// The URLs in the peer's last handshake.
    reported: Vec<PeerUrl>,
}

impl PeerAddresses {
    /// Sets the URLs of the member list. A change of the list supersedes the hint.
    pub(crate) fn set_listed(&mut self, urls: &[String]) {
        let mut listed = parse(urls);
        listed.retain(|url| !is_placeholder(url));
        if !listed.is_empty() && listed != self.listed {
            self.hint.clear();
            self.announced.retain(|url| listed.contains(url));
        }

        // A member with an outdated list can commit the placeholder after another has committed the new address. The
        // peer stays connected, so it does not announce that address again.
        if listed.is_empty() && !self.has_hint() {
            self.hint.clone_from(&self.announced);
        }

        self.listed = listed;
    }

    /// Records the peer's current address. Returns `true` if the hint is new.
    pub(crate) fn set_hint(&mut self, urls: &[String]) -> bool {
        let mut hint = parse_hint(urls);
        if hint.iter().all(|url| self.listed.contains(url)) {
            hint.clear();
        }
        let is_new = !hint.is_empty() && hint != self.hint;
        self.hint = hint;
        is_new
    }

    /// Records an address at which the peer may be, unless there is a hint already. Returns `true` if it was recorded.
    ///
    /// A peer announces itself only when it connects, so a hint that a guess had replaced might never return.
    pub(crate) fn set_guess(&mut self, urls: &[String]) -> bool {
        !self.has_hint() && self.set_hint(urls)
    }

    /// Records that the peer itself has announced these URLs. Only such a hint may be committed.
    pub(crate) fn set_announced(&mut self, urls: &[String]) {
        self.announced = parse_hint(urls);
    }

    /// Records the URLs in a handshake of the peer.
    pub(crate) fn set_reported(&mut self, urls: &[String]) {
        self.reported = parse_hint(urls);
        self.reported.retain(|url| !is_placeholder(url));
    }

    /// Returns the URLs that the peer has announced, if they differ from those in the member list.
    pub(crate) fn announced(&self) -> Option<Vec<String>> {
        let urls = self.hint.iter().map(ToString::to_string);
        (self.has_hint() && self.hint == self.announced).then(|| urls.collect())
    }

    pub(crate) fn has_hint(&self) -> bool {
        !self.hint.is_empty()
    }

    /// Returns the URLs in the order in which to try them.
    pub(crate) fn candidates(&self) -> Vec<PeerUrl> {
        let listed = self.listed.iter().filter(|url| !self.hint.contains(url));
        let urls = self.hint.iter().chain(listed);
        urls.filter(|url| !self.is_downgrade(url))
            .cloned()
            .collect()
    }

    /// Returns the reported URLs that are not among the [`candidates`](Self::candidates).
    pub(crate) fn fallbacks(&self) -> Vec<PeerUrl> {
        let is_new = |url: &&PeerUrl| !self.listed.contains(url) && !self.hint.contains(url);
        let urls = self.reported.iter().filter(is_new);
        urls.filter(|url| !self.is_downgrade(url))
            .cloned()
            .collect()
    }

    /// Returns `true` for a plaintext URL of a peer that is listed only with TLS. Anyone could respond at such a URL, and
    /// could cause its use by blocking the listed ones.
    fn is_downgrade(&self, url: &PeerUrl) -> bool {
        !url.is_https && !self.listed.is_empty() && self.listed.iter().all(|url| url.is_https)
    }
}

fn parse_hint(urls: &[String]) -> Vec<PeerUrl> {
    parse(urls.get(..HINT_URLS_MAX).unwrap_or(urls))
}

/// Parses URLs, logging and skipping invalid ones.
fn parse(urls: &[String]) -> Vec<PeerUrl> {
    let parse = |url: &String| {
        let invalid = |_: &_| tracing::warn!(url, "invalid peer URL");
        PeerUrl::parse(url).inspect_err(invalid).ok()
    };
    urls.iter().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_takes_precedence_until_list_changes() {
        let url = |host: &str| [format!("https://{host}:2380")];
        let hosts = |peer: &PeerAddresses| -> Vec<String> {
            peer.candidates().into_iter().map(|url| url.host).collect()
        };
        let mut peer = PeerAddresses::default();
        peer.set_listed(&url("old"));
        assert!(!peer.set_hint(&url("old")));

        assert!(peer.set_guess(&url("guessed")));
        assert!(peer.set_hint(&url("new")));
        peer.set_listed(&url("old"));
        assert_eq!(hosts(&peer), ["new", "old"]);

        assert!(!peer.set_guess(&url("guessed")));
        assert_eq!(hosts(&peer), ["new", "old"]);

        peer.set_listed(&[placeholder_url(MemberId(7))]);
        assert_eq!(hosts(&peer), ["new"]);

        peer.set_listed(&url("newer"));
        assert_eq!(hosts(&peer), ["newer"]);
    }

    #[test]
    fn peer_listed_with_tls_is_never_dialed_in_plaintext() {
        let unlisted = ["http://new:1", "unix://new", "https://new:1"].map(String::from);
        let dialed = |peer: &PeerAddresses| -> Vec<String> {
            let urls = [peer.candidates(), peer.fallbacks()].concat();
            urls.iter().map(ToString::to_string).collect()
        };

        let mut reporting = PeerAddresses::default();
        reporting.set_listed(&["http://old:1".into()]);
        reporting.set_reported(&unlisted);
        assert_eq!(dialed(&reporting)[1..], unlisted);
        assert_eq!(reporting.announced(), None);

        reporting.set_listed(&["https://old:1".into()]);
        assert_eq!(dialed(&reporting), ["https://old:1", "https://new:1"]);

        let mut announcing = PeerAddresses::default();
        announcing.set_listed(&["https://old:1".into()]);
        announcing.set_hint(&unlisted);
        assert_eq!(dialed(&announcing), ["https://new:1", "https://old:1"]);
    }
}
