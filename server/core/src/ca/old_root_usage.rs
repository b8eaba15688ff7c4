//! Client certificates of the old root that may still be in use during a root rotation.
//!
//! A client may keep using a certificate after its replacement was issued: the response may have been lost, or a copy
//! may be installed on another host. Listeners therefore report the certificates that clients present, and a replaced
//! certificate counts as unused once it has not been presented for a fraction of the grace period.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    CaRotation, CertificateEntry, CertificateKind, CertificatesSeen, OldRootCertificate,
};

use super::persistence::CaTableKey;
use super::removed_members::self_issuer;
use super::renewal::first_serial;
use super::{CaError, CaState};

/// A replaced certificate counts as unused if it was not presented for this fraction (one tenth) of the grace period.
const UNUSED_FRACTION: i64 = 10;
/// Maximum number of certificates in one report.
pub const SEEN_CERTIFICATES_MAX: usize = 256;

/// Returns `true` if all certificates with this one's issuer name are renewals of one another.
fn is_renewed_automatically(certificate: &CertificateEntry) -> bool {
    self_issuer(certificate).is_some() || first_serial(certificate) != certificate.serial
}

impl CaState {
    /// Returns the certificates of the old root that clients may still use. The rotation waits for these.
    pub(super) fn old_certificates_in_use(
        &self,
        rotation: &CaRotation,
        since_unix_s: i64,
        now_unix_s: i64,
    ) -> Vec<OldRootCertificate> {
        let mut replaced: BTreeMap<&Bytes, i64> = BTreeMap::new();
        for next in self.certificates.values() {
            for serial in &next.replaces {
                let latest = replaced.entry(serial).or_default();
                *latest = next.issued_unix_s.max(*latest);
            }
        }

        let until = |c: &CertificateEntry| {
            let replaced = *replaced.get(&c.serial)?;
            // Certificates are reported only during a rotation, so earlier use is unknown.
            let last = replaced.max(c.seen_unix_s).max(since_unix_s);
            Some(last.saturating_add(rotation.grace_s / UNUSED_FRACTION))
        };

        let old = self.certificates.values().filter(|c| {
            let is_valid = c.not_after_unix_s > now_unix_s && !self.is_revoked(c);
            c.root != rotation.new_root && c.kind() != CertificateKind::Node && is_valid
        });

        // A certificate that appears newer than its own renewal was issued while a clock was ahead. Waiting for it to
        // expire would delay the rotation by the clock's error.
        let mut renewed: BTreeMap<&String, i64> = BTreeMap::new();
        for next in self
            .certificates
            .values()
            .filter(|c| c.root == rotation.new_root && is_renewed_automatically(c))
        {
            let earliest = renewed.entry(&next.issued_by).or_insert(i64::MAX);
            *earliest = next.issued_unix_s.min(*earliest);
        }

        let is_misdated = |c: &CertificateEntry| {
            let is_superseded = renewed
                .get(&c.issued_by)
                .is_some_and(|renewed| *renewed < c.issued_unix_s);
            rotation.waits_for_clients && is_superseded && c.seen_unix_s == 0
        };

        let old = old.filter(|certificate| !is_misdated(certificate));
        let old = old.map(|certificate| (certificate, until(certificate)));
        let old = old.filter(|(_, until)| until.is_none_or(|until| until > now_unix_s));
        old.map(|(certificate, until)| OldRootCertificate {
            certificate: Some(certificate.clone()),
            until_unix_s: until.unwrap_or(0),
        })
        .collect()
    }

    fn is_revoked(&self, certificate: &CertificateEntry) -> bool {
        self.is_serial_revoked(&certificate.serial) || self.is_user_revoked(&certificate.subject)
    }

    /// Returns the certificate with this serial number, if a rotation is in progress and it belongs to the old root.
    #[must_use]
    pub fn old_root_certificate(&self, serial: &[u8]) -> Option<&CertificateEntry> {
        let rotation = self.rotation()?;
        let found = self.certificates.get(serial);
        found.filter(|certificate| certificate.root != rotation.new_root)
    }

    /// Records that clients have presented these certificates.
    pub(super) fn record_seen(
        &mut self,
        seen: &CertificatesSeen,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        let new_root = self.rotation().ok_or(CaError::NoRotation)?.new_root;
        if seen.serials.len() > SEEN_CERTIFICATES_MAX {
            return Err(CaError::Malformed);
        }

        for serial in &seen.serials {
            if let Some(entry) = self.certificates.get_mut(serial)
                && entry.root != new_root
                && entry.seen_unix_s < now_unix_s
            {
                entry.seen_unix_s = now_unix_s;
                self.writes.push(CaTableKey::Certificate(serial).put(entry));
            }
        }

        Ok(())
    }
}
