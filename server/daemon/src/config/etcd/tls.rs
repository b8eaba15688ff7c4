//! etcd's certificate rules: files apply only to TLS listeners, and `auto-tls` generates self-signed certificates.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use kvorum_core::membership::PeerUrl;
use kvorum_pki::secret_files::{self, SECRET_MODE};
use kvorum_settings as catalog;

use super::restrictions;
use crate::config::error::ConfigError;
use crate::config::parser::split;
use crate::config::sources::{ConfigSource, MergedConfig, RawValue};
use crate::data_dir::etcd::EtcdDir;

/// TLS setting names for either client or peer listeners.
pub(super) struct Side {
    name: &'static str,
    /// Flag that enables a self-signed certificate.
    pub(super) auto_tls: &'static str,
    /// Flag that requires a certificate of the remote side.
    cert_auth: &'static str,
    urls: &'static [&'static str],
    cert_and_key: [&'static str; 2],
    /// Settings for verifying the remote side.
    verification: &'static [&'static str],
}

pub(super) const CLIENTS: Side = Side {
    name: "client",
    auto_tls: "auto-tls",
    cert_auth: catalog::CLIENT_CERT_AUTH,
    urls: &[
        catalog::LISTEN_CLIENT_URLS,
        catalog::ADVERTISE_CLIENT_URLS,
        catalog::LISTEN_METRICS_URLS,
        catalog::LISTEN_CONSOLE_URL,
        catalog::ADVERTISE,
    ],
    cert_and_key: [catalog::CERT_FILE, catalog::KEY_FILE],
    verification: &[
        catalog::TRUSTED_CA_FILE,
        catalog::CLIENT_CRL_FILE,
        catalog::CLIENT_CERT_ALLOWED_CN,
        catalog::CLIENT_CERT_ALLOWED_HOSTNAME,
    ],
};
pub(super) const PEERS: Side = Side {
    name: "peer",
    auto_tls: "peer-auto-tls",
    cert_auth: "peer-client-cert-auth",
    urls: &[
        catalog::LISTEN_PEER_URLS,
        catalog::INITIAL_ADVERTISE_PEER_URLS,
        catalog::ADVERTISE,
    ],
    cert_and_key: [catalog::PEER_CERT_FILE, catalog::PEER_KEY_FILE],
    verification: &[
        catalog::PEER_TRUSTED_CA_FILE,
        catalog::PEER_CRL_FILE,
        catalog::PEER_CERT_ALLOWED_CN,
        catalog::PEER_CERT_ALLOWED_HOSTNAME,
    ],
};

impl Side {
    fn urls(&self, merged: &MergedConfig) -> Vec<PeerUrl> {
        let lists = self.urls.iter().filter_map(|key| merged.get(key));
        let urls = lists.flat_map(|list| split(&list.value));
        urls.filter_map(|url| PeerUrl::parse(url).ok()).collect()
    }

    /// Returns `true` if a certificate or key is configured.
    pub(super) fn has_files(&self, merged: &MergedConfig) -> bool {
        self.cert_and_key.iter().any(|key| merged.contains_key(key))
    }

    /// Fails if a setting demands that the remote side is verified, which is impossible for this reason.
    fn check_unverified(
        &self,
        merged: &MergedConfig,
        is_on: &dyn Fn(&'static str) -> bool,
        reason: &str,
    ) -> Result<(), ConfigError> {
        let is_required = |key: &&'static str| {
            is_on(key) || merged.get(key).is_some_and(|given| given.value == "true")
        };
        let settings = self.verification.iter().copied();
        let demanded: Vec<_> = settings
            .filter(|key| merged.contains_key(key))
            .chain(Some(self.cert_auth).filter(is_required))
            .collect();

        if demanded.is_empty() {
            return Ok(());
        }
        Err(restrictions::ignored(&demanded.join(", "), reason))
    }

    /// Removes the certificate and the key if no URL has TLS. Returns a warning if there were any.
    pub(super) fn remove_unused(
        &self,
        merged: &mut MergedConfig,
        is_on: &dyn Fn(&'static str) -> bool,
    ) -> Result<Option<String>, ConfigError> {
        if merged.contains_key(catalog::ADVERTISE)
            || self.urls(merged).iter().any(|url| url.is_https)
        {
            return Ok(None);
        }
        let reason = format!(
            "all {} URLs are plaintext and unauthenticated; use https://",
            self.name
        );

        // On its way to TLS, a member still listens without it, but already dials some peers with it.
        let has_pair = self.cert_and_key.iter().all(|key| merged.contains_key(key));
        if self.name == PEERS.name && has_pair {
            return Ok(Some(reason));
        }

        self.check_unverified(
            merged,
            is_on,
            &format!("{reason}, or remove these settings"),
        )?;
        let removed: Vec<_> = (self.cert_and_key.into_iter())
            .filter(|key| merged.remove(key).is_some())
            .collect();
        Ok((!removed.is_empty())
            .then(|| format!("{}: no effect, because {reason}", removed.join(", "))))
    }

    /// Configures a self-signed certificate, generating it if necessary. Returns `false` if the member instead keeps
    /// its certificates from the cluster CA.
    pub(super) fn use_self_signed(
        &self,
        merged: &mut MergedConfig,
        dir: &EtcdDir,
        is_on: &dyn Fn(&'static str) -> bool,
    ) -> Result<bool, ConfigError> {
        let fixtures = dir.fixtures_dir(self.name);
        let paths = ["cert.pem", "key.pem"].map(|name| fixtures.join(name));
        let has_files = paths.iter().all(|path| path.exists());
        if !has_files && dir.has_cluster_ca() {
            return Ok(false);
        }

        if self.name == PEERS.name {
            let reason = "the self-signed certificates of peer-auto-tls cannot be verified; set peer-cert-file and \
                          peer-key-file, or remove these settings";
            self.check_unverified(merged, is_on, reason)?;
        }

        if !has_files {
            let names = self
                .urls(merged)
                .into_iter()
                .map(|url| url.server_name().to_owned());
            let created = create(&fixtures, names.collect());
            created.map_err(|error| {
                ConfigError::new(format!(
                    "{}: failed to create a certificate: {error}",
                    self.auto_tls
                ))
            })?;
        }

        for (key, path) in self.cert_and_key.into_iter().zip(paths) {
            let value = path.display().to_string();
            let source = ConfigSource::Flag(self.auto_tls);
            merged.insert(key, RawValue { value, source });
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
