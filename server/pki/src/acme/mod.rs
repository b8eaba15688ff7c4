//! Public certificate for the console's names, by ACME (RFC 8555) with TLS-ALPN-01.
//!
//! `rustls-acme` speaks to the CA, and this module decides when it may. The time of the next order is on disk before an
//! order begins, so that a process that crashes again and again does not use up the CA's limits.
//!
//! The console works without it: before the first certificate, and whenever none can be had, browsers get the cluster's
//! own.

mod order;
mod resolver;
mod store;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kvorum_console_api::PublicCertificateStatus;
use rustls_pki_types::DnsName;
use tokio::sync::watch;

pub use resolver::AcmeResolver;
pub use rustls_acme::acme::{ACME_TLS_ALPN_NAME, LETS_ENCRYPT_PRODUCTION_DIRECTORY};

use crate::ReloadableTls;
use store::AcmeStore;

/// Default of [`AcmeOptions::retry_delay_s`]. CAs limit failures per hour.
pub const RETRY_DELAY_S: i64 = 300;
const RETRY_DELAY_MAX_S: i64 = 6 * 3600;
const NAMES_MAX: usize = 100;
/// Time limit of an order, which checks one name after the other.
const ORDER_MAX: Duration = Duration::from_secs(600);
/// Longest sleep, because the clock may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(600);

/// Settings of the operator, which were checked when they were read.
#[derive(Clone, Debug)]
pub struct AcmeOptions {
    /// ACME directory of the CA.
    pub directory_url: String,
    /// DNS names that pass [`check_names`], all in one certificate.
    pub names: Vec<String>,
    /// Contact addresses for the CA, as `mailto:` URLs.
    pub contacts: Vec<String>,
    /// Directory for the account key, the certificate and the time of the next order. Created with access for the owner
    /// only.
    pub cache_dir: PathBuf,
    /// Root certificates for the connection to the directory, as PEM; those of the system if `None`.
    pub directory_ca_pem: Option<Vec<u8>>,
    /// Delay after the first failed order, seconds. It doubles with each, up to six hours.
    pub retry_delay_s: i64,
}

impl AcmeOptions {
    /// Returns the file in which the certificate is stored with its key, once there is one.
    #[must_use]
    pub fn certificate_path(&self) -> PathBuf {
        AcmeStore::new(&self.clone().normalized()).certificate_path()
    }

    /// Makes names that differ only in case and order equal, so that they share a certificate.
    fn normalized(mut self) -> Self {
        for name in &mut self.names {
            name.make_ascii_lowercase();
        }
        self.names.sort();
        self.names.dedup();
        self
    }
}

/// Obtains and renews the certificate.
pub struct AcmeManager {
    options: AcmeOptions,
    store: AcmeStore,
    resolver: Arc<AcmeResolver>,
    status: watch::Sender<PublicCertificateStatus>,
}

impl AcmeManager {
    /// Loads what an earlier run stored. `own` has the certificate for all other names, and while there is no public
    /// one. If a file cannot be read, the status contains the error.
    #[must_use]
    pub fn new(options: AcmeOptions, own: ReloadableTls) -> Self {
        let mut status = PublicCertificateStatus {
            names: options.names.clone(),
            directory_url: options.directory_url.clone(),
            ..PublicCertificateStatus::default()
        };
        let options = options.normalized();
        let store = AcmeStore::new(&options);
        let (next_unix, failures) = store.read_next_order().unwrap_or_default();

        // The clock may have been wrong when the file was written.
        status.next_attempt_unix_s = next_unix.min(now_unix().saturating_add(RETRY_DELAY_MAX_S));
        status.failures = failures;
        let manager = Self {
            options,
            store,
            resolver: Arc::new(AcmeResolver::new(own)),
            status: watch::Sender::new(status),
        };
        if let Err(error) = manager.load_certificate() {
            tracing::warn!(%error, "the stored public certificate of the console cannot be used");
            let set_error = |status: &mut PublicCertificateStatus| status.last_error = Some(error);
            manager.status.send_modify(set_error);
        }

        manager
    }

    /// Returns the certificate resolver for the console's listener, which must also offer [`ACME_TLS_ALPN_NAME`], and
    /// close connections that negotiate it after the handshake.
    #[must_use]
    pub fn resolver(&self) -> Arc<AcmeResolver> {
        Arc::clone(&self.resolver)
    }

    /// Returns a receiver for the status and its changes.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<PublicCertificateStatus> {
        self.status.subscribe()
    }

    /// Orders certificates when they are due, until it is dropped.
    pub async fn run(self) {
        let mut previous_unix = now_unix();
        loop {
            if std::mem::replace(&mut previous_unix, now_unix()) > previous_unix + RETRY_DELAY_MAX_S
            {
                self.plan_again();
            }

            let due_unix = self.status.borrow().next_attempt_unix_s;
            match u64::try_from(due_unix.saturating_sub(now_unix())) {
                Ok(left_s) if left_s > 0 => {
                    self.warn_without_certificate(left_s);
                    tokio::time::sleep(Duration::from_secs(left_s).min(SLEEP_MAX)).await;
                }
                _ => self.attempt().await,
            }
        }
    }

    /// Discards the time of the next attempt, which was planned while the clock was ahead.
    fn plan_again(&self) {
        self.status
            .send_modify(|status| status.next_attempt_unix_s = now_unix());
        if let Err(error) = self.load_certificate() {
            tracing::warn!(
                error,
                "failed to load the public certificate of the console"
            );
        }
    }

    fn warn_without_certificate(&self, next_order_in_s: u64) {
        let not_after_unix = self.status.borrow().not_after_unix_s;
        if not_after_unix.is_none_or(|not_after_unix| not_after_unix < now_unix()) {
            tracing::warn!(
                next_order_in_s,
                "the console has no valid public certificate: browsers get the cluster's own"
            );
        }
    }

    async fn attempt(&self) {
        let failures = self.status.borrow().failures;
        let delay_s = retry_delay_s(self.options.retry_delay_s, failures);
        let next_unix = now_unix().saturating_add(delay_s);
        self.status.send_modify(|status| status.ordering = true);

        let result = self.order(next_unix, failures.saturating_add(1)).await;
        match &result {
            Ok(()) => tracing::info!("the console has a new public certificate"),
            Err(error) => tracing::warn!(
                error,
                next_attempt_unix = next_unix,
                "the console could not renew its public certificate, and keeps the old one"
            ),
        }

        self.status.send_modify(|status| {
            status.ordering = false;
            status.next_attempt_unix_s = status.next_attempt_unix_s.max(next_unix);
            if result.is_err() {
                status.failures = failures.saturating_add(1);
            }
            status.last_error = result.err();
        });
    }

    /// Orders a certificate and uses it from now on. Returns what to do about an error.
    async fn order(&self, next_unix: i64, failures: u32) -> Result<(), String> {
        let written = self.store.write_next_order(next_unix, failures).await;
        written.map_err(|error| {
            format!(
                "nothing is ordered, because the time of the next order cannot be stored: {error}"
            )
        })?;

        let ordered = order::order(&self.options, &self.store, &self.resolver);
        match tokio::time::timeout(ORDER_MAX, ordered).await {
            Ok(ordered) => ordered?,
            Err(_) => return Err("the CA did not finish within ten minutes".to_owned()),
        }

        self.load_certificate()?;
        // Otherwise a wrong clock would order one certificate after the other.
        if self.status.borrow().next_attempt_unix_s <= now_unix() {
            Err(
                "the new certificate is due for renewal already: set this machine's clock"
                    .to_owned(),
            )
        } else {
            Ok(())
        }
    }

    /// Uses the stored certificate from now on, if there is one, and plans its renewal.
    fn load_certificate(&self) -> Result<(), String> {
        let Some(key_pair_chain) = self.store.read_certificate()? else {
            return Ok(());
        };

        let installed = self
            .resolver
            .install(&self.options.names, &key_pair_chain)
            .map_err(|error| error.to_string())?;
        self.status.send_modify(|status| {
            status.not_after_unix_s = Some(installed.not_after_unix);
            status.next_attempt_unix_s = status.next_attempt_unix_s.max(installed.renew_at_unix(0));
            if !installed.needs_renewal(now_unix(), 0) {
                status.failures = 0;
            }
        });
        Ok(())
    }
}

/// Checks the names of a certificate. The error is the reason.
pub fn check_names(names: &[String]) -> Result<(), String> {
    let is_public = |name: &String| {
        DnsName::try_from(name.as_str()).is_ok()
            && name.parse::<std::net::IpAddr>().is_err()
            && name.contains('.')
            && !name.ends_with('.')
    };
    match names.iter().find(|name| !is_public(name)) {
        _ if !(1..=NAMES_MAX).contains(&names.len()) => Err(format!(
            "a public certificate is for 1 to {NAMES_MAX} names, not {}",
            names.len()
        )),
        Some(name) => Err(format!(
            "{name:?} is not a DNS name that a public CA could issue for: give full names, no addresses and no wildcards"
        )),
        None => Ok(()),
    }
}

/// Returns the delay after `failures` earlier failures and one more.
fn retry_delay_s(first_s: i64, failures: u32) -> i64 {
    first_s
        .saturating_mul(1 << failures.min(30))
        .min(RETRY_DELAY_MAX_S)
}

fn now_unix() -> i64 {
    time::OffsetDateTime::now_utc().unix_timestamp()
}

#[cfg(test)]
mod tests;
