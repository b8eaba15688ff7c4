//! The `endpoints` file lists all members' client URLs, so that local commands can fail over when this member is down.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use kvorum_admin_api::health::CheckSeverity;
use kvorum_member::MemberHandle;
use kvorum_member::duty::{self, Duty, Failure, Needs};
use kvorum_pki::secret_files::{self, SecretFileError};
use kvorum_storage::data_dir::PKI;
use kvorum_telemetry::Condition;

use crate::config::HostSettings;
use crate::listeners::AdvertisedUrls;

/// Name of the file in `pki/`.
pub const ENDPOINTS: &str = "endpoints";

pub(crate) struct EndpointsFile {
    dir: PathBuf,
    own: Vec<String>,
    written: Option<Vec<String>>,
}

impl EndpointsFile {
    /// Returns `None` if the member has never used the cluster CA.
    pub(crate) fn new(settings: &HostSettings, urls: &AdvertisedUrls) -> Option<Self> {
        let dir = settings.data_dir.join(PKI);
        dir.is_dir().then(|| Self {
            dir,
            own: own_endpoints(settings, urls),
            written: None,
        })
    }

    /// Creates the file on the first start, before `/readyz` succeeds and scripts rely on it. An existing file is kept
    /// until the member is ready, because it may list more members.
    pub(crate) fn create(mut self, handle: &MemberHandle) {
        if !self.dir.join(ENDPOINTS).exists() {
            // The duty repeats this, and reports a failure.
            let _ = self.update(handle);
        }
    }

    /// Writes the file if the URLs have changed. This member's URLs come first, because they work without a network.
    pub(crate) fn update(&mut self, handle: &MemberHandle) -> Result<(), SecretFileError> {
        let own_id = handle.identity().member_id.0;
        let others = handle.members().into_iter().filter(|m| m.id != own_id);
        let all = with_others(&self.own, others.flat_map(|member| member.client_urls));
        if self.written.as_ref() == Some(&all) {
            return Ok(());
        }

        let lines: String = all.iter().map(|url| format!("{url}\n")).collect();
        secret_files::write_secret(&self.dir, ENDPOINTS, lines.as_bytes())?;
        self.written = Some(all);
        Ok(())
    }
}

impl Duty for EndpointsFile {
    const NAME: &'static str = "write the endpoints file";
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Ready;
    /// Commands on this host then need --endpoints if its member is down.
    const FAILS_AS: Condition = duty::failing(CheckSeverity::Advice);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        self.update(member).map_err(Failure::error)
    }
}

fn has_tls(url: &str) -> bool {
    url.starts_with("https://")
}

/// Appends the other members' URLs that use the same scheme, without duplicates.
fn with_others(own: &[String], others: impl Iterator<Item = String>) -> Vec<String> {
    // An arbiter has no URLs of its own.
    let own_tls = own.is_empty() || own.iter().any(|url| has_tls(url));
    let others = others
        .filter(|url| has_tls(url) == own_tls)
        .collect::<BTreeSet<String>>()
        .into_iter()
        .filter(|url| !own.contains(url));
    own.iter().cloned().chain(others).collect()
}

/// Returns this member's URLs that local commands can use, without duplicates.
pub(crate) fn own_endpoints(settings: &HostSettings, urls: &AdvertisedUrls) -> Vec<String> {
    let any_tls = urls.clients.iter().any(|url| has_tls(url));
    let mut all = Vec::new();

    // The administrator certificate next to this file can be used with TLS only.
    for url in urls.clients.iter().filter(|url| !any_tls || has_tls(url)) {
        let Some((scheme, port)) = parse_wildcard(url) else {
            all.push(url.clone());
            continue;
        };

        // Certificates never cover a wildcard address. The cluster CA's include loopback; the operator's may not.
        if settings.tls_files.is_none() {
            all.push(format!("{scheme}://127.0.0.1:{port}"));
        }

        let advertised = settings.advertise_client_urls.iter();
        all.extend(
            advertised
                .filter(|url| has_tls(url) == (scheme == "https"))
                .cloned(),
        );
    }

    let mut seen = BTreeSet::new();
    all.retain(|url| seen.insert(url.clone()));
    all
}

/// Returns the scheme and port if the URL has a wildcard address.
pub(crate) fn parse_wildcard(url: &str) -> Option<(&str, u16)> {
    let (scheme, authority) = url.split_once("://")?;
    let address: SocketAddr = authority.parse().ok()?;
    let is_any = address.ip().is_unspecified();
    is_any.then(|| (scheme, address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_wildcard_urls() {
        for (url, expected) in [
            ("https://0.0.0.0:2379", Some(("https", 2379))),
            ("http://[::]:1", Some(("http", 1))),
            ("https://10.0.0.1:2379", None),
            ("https://node1.example:2379", None),
        ] {
            assert_eq!(parse_wildcard(url), expected, "{url}");
        }
    }

    #[test]
    fn lists_own_urls_first_and_filters_by_scheme() {
        let own = [
            "https://10.0.0.2:2379".to_owned(),
            "https://127.0.0.1:2379".to_owned(),
        ];
        let others = [
            "https://c:2379",
            "http://b:2379",
            "https://10.0.0.2:2379",
            "https://b:2379",
        ];
        let all = with_others(&own, others.map(str::to_owned).into_iter());
        assert_eq!(all[..2], own);
        assert_eq!(all[2..], ["https://b:2379", "https://c:2379"]);
    }
}
