//! Renewal of client certificates without an administrator.
//!
//! A certificate and its renewals form a *series*, identified by the serial number of the first certificate. A
//! revocation applies to the whole series: otherwise an attacker could renew a stolen certificate before it is revoked,
//! or renew its predecessor afterward.

use bytes::Bytes;
use kvorum_proto::kvorumpb::CertificateEntry;

use super::CaState;
use super::removed_members::self_issuer;

/// How long after its expiration a certificate can still be renewed, in seconds of settled time.
pub const RENEWAL_GRACE_S: i64 = 30 * 24 * 3600;
/// Maximum number of unexpired certificates in a series, so that one client cannot fill the list.
const SERIES_MAX: usize = 128;
/// Prefix of the issuer name of a renewed certificate, followed by the first serial number of its series.
const RENEWAL_PREFIX: &str = "renewal of ";
/// Tolerated clock skew for a certificate's issue time, in seconds.
const SKEW_S: i64 = 3600;

/// Reasons why the holder of a certificate cannot renew it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewalError {
    /// The certificate is not listed, or its grace period is over.
    #[error("the certificate expired too long ago, or the cluster has no record of it")]
    Unlisted,
    /// The certificate's series or user is revoked.
    #[error("the certificate was revoked")]
    Revoked,
    /// The certificate was issued with `no_renewal`, a member renews it, or an administrator has replaced it.
    #[error("the certificate was issued without the right to renew it, or has been replaced")]
    NotRenewable,
    /// The series has too many unexpired certificates.
    #[error("the certificate was renewed too often")]
    TooMany,
}

/// Returns the issuer name of the renewals in the series that starts with this serial number.
#[must_use]
pub fn renewal_issuer_name(first_serial: &Bytes) -> String {
    format!("{RENEWAL_PREFIX}{first_serial:x}")
}

/// Returns the serial number of the first certificate in this one's series.
#[must_use]
pub fn first_serial(certificate: &CertificateEntry) -> Bytes {
    let parse = |digits: &str| -> Option<Bytes> {
        let pairs = (0..digits.len())
            .step_by(2)
            .map(|at| digits.get(at..at + 2));
        pairs
            .map(|pair| u8::from_str_radix(pair?, 16).ok())
            .collect()
    };

    let digits = certificate.issued_by.strip_prefix(RENEWAL_PREFIX);
    digits
        .and_then(parse)
        .unwrap_or_else(|| certificate.serial.clone())
}

impl CaState {
    /// Returns the serial numbers in the series of a certificate, starting with the first, which may no longer be
    /// listed.
    #[must_use]
    pub fn series(&self, serial: &Bytes) -> Vec<Bytes> {
        let first = self
            .certificates
            .get(serial)
            .map_or_else(|| serial.clone(), first_serial);
        let issuer = renewal_issuer_name(&first);
        let renewals = self
            .certificates
            .values()
            .filter(|entry| entry.issued_by == issuer);
        std::iter::once(first)
            .chain(renewals.map(|entry| entry.serial.clone()))
            .collect()
    }

    /// Returns the first serial number of a certificate's series, followed by those of all series that it replaced,
    /// directly or indirectly. The oldest comes last.
    #[must_use]
    pub fn lineage(&self, serial: &Bytes) -> Vec<Bytes> {
        let first_of = |serial: &Bytes| self.certificates.get(serial).map(first_serial);
        let mut lineage = vec![first_of(serial).unwrap_or_else(|| serial.clone())];
        let mut visited = 0;
        while let Some(first) = lineage.get(visited).cloned() {
            let series = self.series(&first);
            let entries = series
                .iter()
                .filter_map(|serial| self.certificates.get(serial));
            for earlier in entries
                .flat_map(|entry| &entry.replaces)
                .filter_map(first_of)
            {
                if !lineage.contains(&earlier) {
                    lineage.push(earlier);
                }
            }

            visited += 1;
        }

        lineage
    }

    /// Returns `true` if a certificate outside of the series replaces one in it.
    fn is_superseded(&self, series: &[Bytes]) -> bool {
        let mut all = self.certificates.values();
        all.any(|other| {
            other.replaces.iter().any(|old| series.contains(old)) && !series.contains(&other.serial)
        })
    }

    /// Returns the certificate with this serial number if its holder may renew it.
    pub fn renewable(
        &self,
        serial: &Bytes,
        now_unix_s: i64,
        settled_unix_s: i64,
    ) -> Result<&CertificateEntry, RenewalError> {
        let series = self.series(serial);
        if series.iter().any(|serial| self.is_serial_revoked(serial)) {
            return Err(RenewalError::Revoked);
        }

        let entry = self
            .certificates
            .get(serial)
            .ok_or(RenewalError::Unlisted)?;
        let listed = series
            .iter()
            .filter_map(|serial| self.certificates.get(serial));

        if self.is_user_revoked(&entry.subject) {
            Err(RenewalError::Revoked)
        } else if entry.no_renewal || self_issuer(entry).is_some() || self.is_superseded(&series) {
            Err(RenewalError::NotRenewable)
        } else if settled_unix_s.saturating_sub(entry.not_after_unix_s) > RENEWAL_GRACE_S {
            Err(RenewalError::Unlisted)
        } else if listed
            .filter(|entry| entry.not_after_unix_s > now_unix_s)
            .count()
            > SERIES_MAX
        {
            Err(RenewalError::TooMany)
        } else {
            Ok(entry)
        }
    }

    /// Returns `true` if a certificate is in the last third of its lifetime, has an issue time in the future, or
    /// belongs to a root other than the current issuer's.
    #[must_use]
    pub fn is_due_for_renewal(&self, certificate: &CertificateEntry, now_unix_s: i64) -> bool {
        let lifetime_s = certificate
            .not_after_unix_s
            .saturating_sub(certificate.issued_unix_s);
        now_unix_s >= certificate.not_after_unix_s.saturating_sub(lifetime_s / 3)
            || certificate.issued_unix_s > now_unix_s.saturating_add(SKEW_S)
            || self
                .issuer()
                .is_some_and(|issuer| issuer.root != certificate.root)
    }
}
