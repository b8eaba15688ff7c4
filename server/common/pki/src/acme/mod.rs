//! Public certificate for the console, obtained via ACME (RFC 8555) with the TLS-ALPN-01 challenge. Start at
//! [`AcmeManager::run`].
//!
//! `rustls-acme` implements the protocol; this module schedules the orders. The time of the next order is persisted
//! before an order starts, so that a crash loop cannot exhaust the CA's rate limits.
//!
//! While there is no valid public certificate, the console serves one issued by the cluster CA.

mod error;
mod order;
mod resolver;
mod store;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kvorum_types::Timestamp;
use rustls_pki_types::DnsName;
use tokio::sync::watch;

pub use error::AcmeNamesError;
pub use resolver::AcmeResolver;
pub use rustls_acme::acme::{ACME_TLS_ALPN_NAME, LETS_ENCRYPT_PRODUCTION_DIRECTORY};

use crate::ReloadableTls;
use error::{AcmeError, NAMES_MAX};
use store::AcmeStore;

/// Default of [`AcmeOptions::retry_delay`]. CAs limit failures per hour.
pub const RETRY_DELAY: Duration = Duration::from_secs(300);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(6 * 3600);
/// Timeout of an order, whose names are validated sequentially.
const ORDER_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum sleep between checks, because the wall clock may be adjusted in the meantime.
const SLEEP_MAX: Duration = Duration::from_secs(600);

/// ACME settings, already validated.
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
    /// Root certificates that verify the directory's endpoint, as PEM. `None` selects the system roots.
    pub directory_ca_pem: Option<Vec<u8>>,
    /// Delay after the first failed order. Doubles with each failure, up to six hours.
    pub retry_delay: Duration,
}

impl AcmeOptions {
    /// Returns the path of the file that stores the certificate and its key.
    #[must_use]
    pub fn certificate_path(&self) -> PathBuf {
        AcmeStore::new(&self.clone().normalized()).certificate_path()
    }

    /// Lowercases and sorts the names, so that equivalent lists share a certificate.
    fn normalized(mut self) -> Self {
        for name in &mut self.names {
            name.make_ascii_lowercase();
        }
        self.names.sort();
        self.names.dedup();
        self
    }
}

/// State of the certificate and of its next order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcmeStatus {
    /// DNS names in the certificate, as configured.
    pub names: Vec<String>,
    /// ACME directory of the CA.
    pub directory_url: String,
    /// True while an order is in progress.
    pub ordering: bool,
    /// Expiry time of the current certificate; `None` before the first one.
    pub not_after: Option<Timestamp>,
    /// Earliest time of the next order.
    pub next_attempt: Timestamp,
    /// Number of failed orders since the last success.
    pub failures: u32,
    /// Error of the last order, or of loading the stored certificate.
    pub last_error: Option<String>,
}

/// Obtains and renews the certificate.
pub struct AcmeManager {
    options: AcmeOptions,
    store: AcmeStore,
    resolver: Arc<AcmeResolver>,
    status: watch::Sender<AcmeStatus>,
}

impl AcmeManager {
    /// Loads the state of a previous run. `fallback` serves all other names, and these names until a public certificate
    /// is available. Read errors are reported in the status.
    #[must_use]
    pub fn new(options: AcmeOptions, fallback: ReloadableTls) -> Self {
        let mut status = AcmeStatus {
            names: options.names.clone(),
            directory_url: options.directory_url.clone(),
            ..AcmeStatus::default()
        };
        let options = options.normalized();
        let store = AcmeStore::new(&options);
        let (next, failures) = store.read_next_order().unwrap_or_default();

        // The clock may have been wrong when the file was written.
        status.next_attempt = next.min(Timestamp::now().whole_second() + RETRY_DELAY_MAX);
        status.failures = failures;
        let manager = Self {
            options,
            store,
            resolver: Arc::new(AcmeResolver::new(fallback)),
            status: watch::Sender::new(status),
        };
        if let Err(error) = manager.load_certificate() {
            tracing::warn!(%error, "failed to load public console certificate");
            let set_error = |status: &mut AcmeStatus| status.last_error = Some(error.to_string());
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
    pub fn status(&self) -> watch::Receiver<AcmeStatus> {
        self.status.subscribe()
    }

    /// Orders certificates as they become due. Never returns.
    pub async fn run(self) {
        let mut previous = Timestamp::now().whole_second();
        loop {
            let now = Timestamp::now().whole_second();
            if previous > now + RETRY_DELAY_MAX {
                self.reschedule(now);
            }
            previous = now;

            let remaining = self.status.borrow().next_attempt.since(now);
            if remaining.is_zero() {
                self.attempt().await;
            } else {
                self.warn_without_certificate(now, remaining);
                tokio::time::sleep(remaining.min(SLEEP_MAX)).await;
            }
        }
    }

    /// Recomputes the time of the next attempt after the clock has jumped backward.
    fn reschedule(&self, now: Timestamp) {
        self.status.send_modify(|status| status.next_attempt = now);
        if let Err(error) = self.load_certificate() {
            tracing::warn!(%error, "failed to load public console certificate");
        }
    }

    fn warn_without_certificate(&self, now: Timestamp, remaining: Duration) {
        let not_after = self.status.borrow().not_after;
        if not_after.is_none_or(|not_after| not_after < now) {
            tracing::warn!(
                next_order_in_s = remaining.as_secs(),
                "no valid public console certificate; serving the cluster's own certificate"
            );
        }
    }

    async fn attempt(&self) {
        let failures = self.status.borrow().failures;
        let delay = retry_delay(self.options.retry_delay, failures);
        let next = Timestamp::now().whole_second() + delay;
        self.status.send_modify(|status| status.ordering = true);

        let result = self.order(next, failures.saturating_add(1)).await;
        match &result {
            Ok(()) => tracing::info!("obtained public console certificate"),
            Err(error) => tracing::warn!(
                %error,
                next_attempt = %next,
                "failed to order public console certificate; keeping the current certificate"
            ),
        }

        self.status.send_modify(|status| {
            status.ordering = false;
            status.next_attempt = status.next_attempt.max(next);
            if result.is_err() {
                status.failures = failures.saturating_add(1);
            }
            status.last_error = result.err().map(|error| error.to_string());
        });
    }

    /// Orders a certificate and installs it.
    async fn order(&self, next: Timestamp, failures: u32) -> Result<(), AcmeError> {
        self.store
            .write_next_order(next, failures)
            .await
            .map_err(AcmeError::StoreNextOrder)?;

        let order = order::order(&self.options, &self.store, &self.resolver);
        tokio::time::timeout(ORDER_TIMEOUT, order)
            .await
            .map_err(|_| AcmeError::Timeout)??;
        self.load_certificate()?;

        // Without this check, a wrong clock would cause an endless series of orders.
        if self.status.borrow().next_attempt <= Timestamp::now() {
            return Err(AcmeError::AlreadyDue);
        }
        Ok(())
    }

    /// Installs the stored certificate, if any, and schedules its renewal.
    fn load_certificate(&self) -> Result<(), AcmeError> {
        let Some(key_pair_chain) = self.store.read_certificate()? else {
            return Ok(());
        };

        let installed = self
            .resolver
            .install(&self.options.names, &key_pair_chain)?;
        self.status.send_modify(|status| {
            status.not_after = Some(installed.not_after);
            status.next_attempt = status.next_attempt.max(installed.renew_at(0));
            if !installed.needs_renewal(Timestamp::now(), 0) {
                status.failures = 0;
            }
        });
        Ok(())
    }
}

/// Checks that a public CA can issue one certificate for `names`.
pub fn check_names(names: &[String]) -> Result<(), AcmeNamesError> {
    if !(1..=NAMES_MAX).contains(&names.len()) {
        return Err(AcmeNamesError::Count(names.len()));
    }

    let is_public = |name: &String| {
        DnsName::try_from(name.as_str()).is_ok()
            && name.parse::<std::net::IpAddr>().is_err()
            && name.contains('.')
            && !name.ends_with('.')
    };
    match names.iter().find(|name| !is_public(name)) {
        Some(name) => Err(AcmeNamesError::NotPublic(name.clone())),
        None => Ok(()),
    }
}

/// Returns the exponential backoff for an attempt that follows `failures` failed ones.
fn retry_delay(first: Duration, failures: u32) -> Duration {
    first
        .saturating_mul(1 << failures.min(30))
        .min(RETRY_DELAY_MAX)
}

#[cfg(test)]
mod tests;
