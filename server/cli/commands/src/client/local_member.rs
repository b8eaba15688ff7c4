//! What the data directory says about the member on this host: whether it runs, and how to reach it with TLS.

use std::fs::TryLockError;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use kvorum_ctl::{Endpoint, HttpConnection};
use kvorum_daemon::endpoints_file::ENDPOINTS;
use kvorum_pki::safe_path;
use kvorum_pki::secret_files::{ADMIN_CRT, ADMIN_KEY, CA_PEM};
use kvorum_storage::data_dir::{LOCK, Marker, PKI};
use rustix::fs::OFlags;

pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";

/// Returns `true` if a process holds the lock of a data directory.
pub(super) fn is_running(data_dir: &Path) -> bool {
    safe_path::open(&data_dir.join(LOCK), OFlags::RDONLY | OFlags::NONBLOCK)
        .is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Connects to the member's own client port, for a file system without Unix sockets, such as a VM's shared folder.
pub(super) async fn connect_with_tls(data_dir: &Path) -> Option<HttpConnection> {
    // The first address is the member's own, except on an arbiter, which has none.
    if Marker::Arbiter.is_set(data_dir) {
        return None;
    }

    let files = LocalMemberFiles::read(&data_dir.join(PKI)).ok()??;
    let endpoint = Endpoint {
        address: files.addresses.into_iter().next()?,
        trusted_ca: Some(files.trusted_ca),
        cert: Some(files.cert),
        key: Some(files.key),
        dial_timeout: DIAL_TIMEOUT,
        ..Endpoint::default()
    };
    HttpConnection::connect(&endpoint).await.ok()
}

/// Returns the client URLs that a member has saved in its PKI directory. There are none until its first start completes.
pub(super) fn saved_addresses(dir: &Path) -> Vec<String> {
    let saved = safe_path::read_to_string(&dir.join(ENDPOINTS)).unwrap_or_default();
    saved.split_whitespace().map(str::to_owned).collect()
}

/// Admin credentials and client URLs of the local member.
pub(super) struct LocalMemberFiles {
    pub(super) addresses: Vec<String>,
    pub(super) trusted_ca: PathBuf,
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
}

impl LocalMemberFiles {
    /// Returns `None` if `dir` has no admin key.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>> {
        let key = dir.join(ADMIN_KEY);
        match safe_path::read(&key) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                bail!(
                    "failed to read {}: {error}; run this command as root or as the member's user, or specify \
                     --endpoints, --cacert, --cert and --key",
                    key.display()
                );
            }
        }

        let mut addresses = saved_addresses(dir);
        if addresses.is_empty() {
            addresses.push(format!("https://{DEFAULT_ENDPOINT}"));
        }

        Ok(Some(Self {
            addresses,
            trusted_ca: dir.join(CA_PEM),
            cert: dir.join(ADMIN_CRT),
            key,
        }))
    }
}
