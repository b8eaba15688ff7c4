//! etcd's rules for certificates: files count only for listeners with TLS, and `auto-tls` creates self-signed ones.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use kvorum_core::membership::PeerUrl;
use kvorum_pki::secret_files::{self, SECRET_MODE};

use crate::config::options;
use crate::config::parser::split;
use crate::config::sources::{ConfigSource, MergedConfig, RawValue};
use crate::data_dir::etcd::EtcdDir;

/// Settings of the listeners for clients or for members.
pub(super) struct Side {
    name: &'static str,
    /// Flag that asks for a self-signed certificate.
    pub(super) auto_tls: &'static str,
    urls: &'static [&'static str],
    cert_and_key: [&'static str; 2],
    /// Settings about the certificates of the other side.
    verification: &'static [&'static str],
}

pub(super) const CLIENTS: Side = Side {
    name: "client",
    auto_tls: "auto-tls",
    urls: &[
        options::LISTEN_CLIENT_URLS,
        options::ADVERTISE_CLIENT_URLS,
        options::LISTEN_METRICS_URLS,
        options::LISTEN_CONSOLE_URL,
        options::ADVERTISE,
    ],
    cert_and_key: [options::CERT_FILE, options::KEY_FILE],
    verification: &[
        options::TRUSTED_CA_FILE,
        options::CLIENT_CRL_FILE,
        options::CLIENT_CERT_ALLOWED_CN,
        options::CLIENT_CERT_ALLOWED_HOSTNAME,
    ],
};
pub(super) const PEERS: Side = Side {
    name: "peer",
    auto_tls: "peer-auto-tls",
    urls: &[
        options::LISTEN_PEER_URLS,
        options::INITIAL_ADVERTISE_PEER_URLS,
        options::ADVERTISE,
    ],
    cert_and_key: [options::PEER_CERT_FILE, options::PEER_KEY_FILE],
    verification: &[
        options::PEER_TRUSTED_CA_FILE,
        options::PEER_CRL_FILE,
        options::PEER_CERT_ALLOWED_CN,
        options::PEER_CERT_ALLOWED_HOSTNAME,
    ],
};

impl Side {
    fn urls(&self, merged: &MergedConfig) -> Vec<PeerUrl> {
        let lists = self.urls.iter().filter_map(|key| merged.get(key));
        let urls = lists.flat_map(|list| split(&list.value));
        urls.filter_map(|url| PeerUrl::parse(url).ok()).collect()
    }

    /// Returns `true` if a certificate or key is given.
    pub(super) fn has_files(&self, merged: &MergedConfig) -> bool {
        self.cert_and_key.iter().any(|key| merged.contains_key(key))
    }

    /// Removes the certificate settings if no URL has TLS. Returns a warning if there were any.
    pub(super) fn remove_unused(&self, merged: &mut MergedConfig) -> Option<String> {
        if merged.contains_key(options::ADVERTISE)
            || self.urls(merged).iter().any(|url| url.is_https)
        {
            return None;
        }

        // A member without TLS of its own may still connect to others with it.
        let has_pair = self.cert_and_key.iter().all(|key| merged.contains_key(key));
        if self.name == PEERS.name && has_pair {
            return None;
        }

        let keys = self.cert_and_key.iter().chain(self.verification);
        let removed: Vec<_> = keys
            .filter(|key| merged.remove(*key).is_some())
            .copied()
            .collect();
        (!removed.is_empty()).then(|| {
            format!(
                "{}: no effect, as all {} URLs are without TLS and accept anyone: write https://",
                removed.join(", "),
                self.name
            )
        })
    }

    /// Uses a self-signed certificate, which is created if it is missing. Returns `false` if the member keeps the
    /// certificates of the cluster CA with which an earlier version has started it.
    pub(super) fn use_self_signed(
        &self,
        merged: &mut MergedConfig,
        dir: &EtcdDir,
        warnings: &mut Vec<String>,
    ) -> Result<bool, String> {
        let fixtures = dir.fixtures_dir(self.name);
        let paths = ["cert.pem", "key.pem"].map(|name| fixtures.join(name));
        if !paths.iter().all(|path| path.exists()) {
            if dir.has_cluster_ca() {
                return Ok(false);
            }

            let names = self
                .urls(merged)
                .into_iter()
                .map(|url| url.server_name().to_owned());
            let created = create(&fixtures, names.collect());
            created.map_err(|error| {
                format!("{}: failed to create a certificate: {error}", self.auto_tls)
            })?;
        }

        for (key, path) in self.cert_and_key.into_iter().zip(paths) {
            let value = path.display().to_string();
            let source = ConfigSource::Flag(self.auto_tls);
            merged.insert(key, RawValue { value, source });
        }

        // No CA has signed the certificates of the other members.
        if self.name == PEERS.name {
            let removed = self
                .verification
                .iter()
                .filter(|key| merged.remove(*key).is_some());
            warnings.extend(
                removed.map(|key| format!("{key}: no effect with peer-auto-tls, as in etcd")),
            );
        }

        Ok(true)
    }
}

fn create(dir: &Path, mut names: Vec<String>) -> Result<(), Box<dyn std::error::Error>> {
    names.sort_unstable();
    names.dedup();
    let (certificate, key) = kvorum_pki::tls::self_signed(names)?;

    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let files = [
        ("key.pem", key.as_bytes()),
        ("cert.pem", certificate.as_bytes()),
    ];
    Ok(secret_files::write_files(dir, &files, SECRET_MODE)?)
}
