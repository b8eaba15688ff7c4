//! Resolves the host names of peers, and remembers the last address at which each peer was reached.
//!
//! A site's name server may stay down after a power failure, although no address has changed. The remembered address
//! is then worth a try. It proves nothing: the certificate there must be the peer's, a failure there is ignored, and
//! hosts that prove only the bootstrap secret are never dialed at it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use kvorum_core::MemberId;
use kvorum_core::membership::PeerUrl;
use kvorum_host::durable;
use kvorum_storage::data_dir::PEER_ADDRESSES;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::error::TransportError;

/// Time between the lookups that detect the return of the name server.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The peer that was last reached at a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastAddress {
    pub(crate) member: MemberId,
    pub(crate) address: SocketAddr,
    url: String,
}

impl LastAddress {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        Some(Self {
            member: MemberId(u64::from_str_radix(words.next()?, 16).ok()?),
            address: words.next()?.parse().ok()?,
            url: words.next()?.to_owned(),
        })
    }

    fn to_line(&self) -> String {
        format!("{:x} {} {}\n", self.member.0, self.address, self.url)
    }
}

/// What this member knows about the host names of its peers.
pub(crate) struct HostNames {
    /// Directory of the file; `None` if no address is remembered.
    data_dir: Option<PathBuf>,
    last_addresses: Mutex<Vec<LastAddress>>,
    /// Content of the file. Locked during a write.
    saved: Mutex<String>,
    /// Error of each name that does not resolve.
    failures: Mutex<BTreeMap<String, String>>,
}

impl HostNames {
    /// Reads the remembered addresses. They are only a cache, so an unreadable file or line is skipped.
    pub(crate) fn load(data_dir: Option<PathBuf>) -> Self {
        let saved = data_dir
            .as_ref()
            .and_then(|dir| fs::read_to_string(dir.join(PEER_ADDRESSES[0])).ok())
            .unwrap_or_default();

        Self {
            data_dir,
            last_addresses: Mutex::new(saved.lines().filter_map(LastAddress::parse).collect()),
            saved: Mutex::new(saved),
            failures: Mutex::default(),
        }
    }

    /// Returns the addresses of a URL. A failure is recorded even if the caller has stopped waiting.
    pub(crate) async fn resolve(
        self: &Arc<Self>,
        url: &PeerUrl,
        limit: Duration,
    ) -> Result<Vec<SocketAddr>, TransportError> {
        if let Ok(ip) = url.host.parse() {
            return Ok(vec![SocketAddr::new(ip, url.port)]);
        }

        let names = Arc::clone(self);
        let url = url.clone();
        let task = tokio::spawn(async move {
            let resolved = look_up(&url, limit).await;
            if let Err(error) = &resolved {
                let earlier = names
                    .failures
                    .lock()
                    .insert(url.host.clone(), error.to_string());
                if earlier.is_none() {
                    tokio::spawn(names.recheck(url, limit));
                }
            }
            resolved
        });
        task.await.map_err(io::Error::from)?
    }

    /// Clears a failure once the name resolves. A peer that is connected at its remembered address causes no lookups.
    async fn recheck(self: Arc<Self>, url: PeerUrl, limit: Duration) {
        while self.failures.lock().contains_key(&url.host) {
            sleep(RECHECK_INTERVAL).await;
            if look_up(&url, limit).await.is_ok() {
                self.failures.lock().remove(&url.host);
            }
        }
    }

    /// Returns the errors of the names in `urls` that do not resolve, and forgets those of other names.
    pub(crate) fn failures_among(&self, urls: &[PeerUrl]) -> Vec<String> {
        let mut failures = self.failures.lock();
        failures.retain(|host, _| urls.iter().any(|url| url.host == *host));
        failures.values().cloned().collect()
    }

    pub(crate) fn last_address(&self, url: &PeerUrl) -> Option<LastAddress> {
        let url = url.to_string();
        self.last_addresses
            .lock()
            .iter()
            .find(|last| last.url == url)
            .cloned()
    }

    /// Records that a peer has accepted a call, if its URL has TLS and a host name.
    pub(crate) fn remember(self: &Arc<Self>, url: &PeerUrl, member: MemberId, address: SocketAddr) {
        let is_useful = url.is_https && url.host.parse::<IpAddr>().is_err();
        let Some(dir) = self.data_dir.clone().filter(|_| is_useful) else {
            return;
        };

        let url = url.to_string();
        let mut all = self.last_addresses.lock();
        all.retain(|last| last.url != url && last.member != member);
        all.push(LastAddress {
            member,
            address,
            url,
        });
        all.sort_by_key(|last| last.member);

        // This is the replica's thread, which must not wait for the disk.
        let names = Arc::clone(self);
        tokio::task::spawn_blocking(move || names.save(&dir));
    }

    /// Writes the file unless it is up to date. After a failure, the next connection tries again.
    fn save(&self, dir: &Path) {
        let mut saved = self.saved.lock();
        let text: String = self
            .last_addresses
            .lock()
            .iter()
            .map(LastAddress::to_line)
            .collect();
        if text == *saved {
            return;
        }

        let [path, temporary] = PEER_ADDRESSES.map(|name| dir.join(name));
        match durable::replace(&path, &temporary, text.as_bytes()) {
            Ok(()) => *saved = text,
            Err(error) => tracing::warn!(%error, "failed to save the addresses of the peers"),
        }
    }
}

/// Returns the addresses of a URL, from the name server or the hosts file.
pub(crate) async fn look_up(
    url: &PeerUrl,
    limit: Duration,
) -> Result<Vec<SocketAddr>, TransportError> {
    timeout(limit, kvorum_net::resolve(&url.host, url.port))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|cause| TransportError::Unresolved {
            host: url.host.clone(),
            cause,
        })
}
