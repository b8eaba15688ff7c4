//! Validity periods and renewal times of certificates.

use std::time::Duration;

use kvorum_types::Timestamp;
use rustls_pki_types::{CertificateDer, UnixTime};
use time::OffsetDateTime;
use x509_parser::prelude::X509Certificate;

use crate::PkiError;
use crate::der::parsed;

/// Tolerated difference between the clocks of members.
const SKEW: Duration = Duration::from_secs(3600);
/// Lifetime of a member certificate.
pub const MEMBER_CERT_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// Expiry of certificates that do not expire: December 9999, a month short of the maximum, which overflows in some
/// libraries when they convert it to local time.
const NEVER: Timestamp = Timestamp::from_unix_s(253_399_622_400);

/// Validity period, in whole seconds, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Start of the period.
    pub not_before: Timestamp,
    /// End of the period.
    pub not_after: Timestamp,
}

impl Validity {
    /// Period that is valid at any clock reading. Used for the CAs, whose expiry would add no security because every
    /// member can use their keys.
    pub const UNLIMITED: Self = Self {
        not_before: Timestamp::EPOCH,
        not_after: NEVER,
    };

    /// Returns `true` if the period is unlimited.
    #[must_use]
    pub fn never_expires(&self) -> bool {
        self.not_after >= NEVER
    }

    /// Moves the start to 1970, so that the certificate is valid now even if it was issued while the clock was ahead.
    #[must_use]
    pub const fn backdated(self) -> Self {
        Self {
            not_before: Timestamp::EPOCH,
            ..self
        }
    }

    /// Returns the last `lifetime` of this period. Used to compute the renewal time of a backdated
    /// certificate.
    #[must_use]
    pub fn last(self, lifetime: Duration) -> Self {
        self.intersect(Self::from_now(
            self.not_after - whole_seconds(lifetime),
            lifetime,
        ))
    }

    /// Returns a period that starts now, minus one hour to tolerate clock skew.
    #[must_use]
    pub fn from_now(now: Timestamp, lifetime: Duration) -> Self {
        let now = now.whole_second();
        Self {
            not_before: now - SKEW,
            not_after: now + whole_seconds(lifetime),
        }
    }

    /// Returns the time at which a period was created with [`Validity::from_now`].
    #[must_use]
    pub fn issued(&self) -> Timestamp {
        self.not_before + SKEW
    }

    /// Returns the validity period of a certificate.
    pub fn from_certificate(certificate: &CertificateDer<'_>) -> Result<Self, PkiError> {
        Ok(Self::of(&parsed(certificate)?))
    }

    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Self {
        let validity = certificate.validity();
        Self {
            not_before: Timestamp::from_unix_s(validity.not_before.timestamp()),
            not_after: Timestamp::from_unix_s(validity.not_after.timestamp()),
        }
    }

    /// Returns the overlap of two periods.
    pub(crate) fn intersect(self, other: Self) -> Self {
        Self {
            not_before: self.not_before.max(other.not_before),
            not_after: self.not_after.min(other.not_after),
        }
    }

    /// Returns the lifetime, without the tolerance for slow clocks at the start.
    #[must_use]
    pub fn lifetime(&self) -> Duration {
        match self.not_after.since(self.not_before) {
            total if total > SKEW => total.saturating_sub(SKEW),
            total => total,
        }
    }

    /// Returns the time of renewal: after two thirds of the lifetime, or up to a twentieth of it earlier, so that
    /// members that were created together do not renew at the same time. `jitter` is any number that differs between
    /// members.
    #[must_use]
    pub fn renew_at(&self, jitter: u32) -> Timestamp {
        let lifetime = self.lifetime();
        let earlier =
            u128::from(lifetime.as_secs() / 20) * u128::from(jitter) / u128::from(u32::MAX);
        let earlier = Duration::from_secs(u64::try_from(earlier).unwrap_or_default());
        self.not_after - whole_seconds(lifetime / 3) - earlier
    }

    /// Returns `true` if the certificate is due for renewal.
    #[must_use]
    pub fn needs_renewal(&self, now: Timestamp, jitter: u32) -> bool {
        now >= self.renew_at(jitter)
    }

    /// Returns `true` if less than a sixth of the lifetime remains, which means that renewal has been failing for a
    /// long time and the operator should be warned.
    #[must_use]
    pub fn is_renewal_overdue(&self, now: Timestamp) -> bool {
        now >= self.not_after - whole_seconds(self.lifetime() / 6)
    }

    /// Returns `true` if the period contains `now`.
    #[must_use]
    pub fn contains(&self, now: Timestamp) -> bool {
        (self.not_before..=self.not_after).contains(&now.whole_second())
    }

    pub(crate) fn dates(&self) -> Result<(OffsetDateTime, OffsetDateTime), PkiError> {
        let from = self.not_before;
        let to = self.not_after;
        if from >= to {
            let text = format!("from {from} to {to}");
            return Err(PkiError::InvalidValidity(text));
        }
        Ok((to_datetime(from)?, to_datetime(to)?))
    }
}

fn whole_seconds(duration: Duration) -> Duration {
    Duration::from_secs(duration.as_secs())
}

/// Converts a time for rcgen.
pub(crate) fn to_datetime(time: Timestamp) -> Result<OffsetDateTime, PkiError> {
    // X.509 cannot encode times before 1950 or after 9999.
    OffsetDateTime::from_unix_timestamp(time.unix_s())
        .ok()
        .filter(|date| (1950..=9999).contains(&date.year()))
        .ok_or_else(|| PkiError::InvalidValidity(format!("{} seconds since 1970", time.unix_s())))
}

pub(crate) fn unix_time(time: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(time.unsigned_s()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::tests::{DAY, NOW, SECOND};

    #[test]
    fn renews_by_two_thirds_of_lifetime() {
        for lifetime in [90 * SECOND, 3600 * SECOND, MEMBER_CERT_LIFETIME, 3653 * DAY] {
            let validity = Validity::from_now(NOW, lifetime);
            assert_eq!(validity.lifetime(), lifetime);

            let latest = validity.renew_at(0);
            let earliest = validity.renew_at(u32::MAX);
            assert_eq!(latest, validity.not_after - lifetime / 3);
            assert_eq!(latest.since(earliest), whole_seconds(lifetime / 20));
            assert!(!validity.needs_renewal(earliest - SECOND, u32::MAX));
            assert!(validity.needs_renewal(latest, 0));
            assert!(!validity.is_renewal_overdue(latest));
            assert!(validity.is_renewal_overdue(validity.not_after));
        }
    }

    #[test]
    fn tolerates_one_hour_of_clock_skew() {
        let validity = Validity::from_now(NOW, MEMBER_CERT_LIFETIME);
        assert!(validity.contains(NOW - 59 * 60 * SECOND));
        assert!(!validity.contains(NOW - 61 * 60 * SECOND));
        assert!(validity.contains(NOW + MEMBER_CERT_LIFETIME));
        assert!(!validity.contains(NOW + MEMBER_CERT_LIFETIME + SECOND));
    }

    #[test]
    fn ignores_fractions_of_a_second() {
        let fraction = Duration::from_millis(999);
        let validity = Validity::from_now(NOW + fraction, DAY + fraction);
        assert_eq!(validity, Validity::from_now(NOW, DAY));
        assert!(validity.contains(validity.not_after + fraction));
    }

    #[test]
    fn rejects_extreme_times_without_overflow() {
        for unix_s in [i64::MIN, i64::MAX, -3_000_000_000_000, 300_000_000_000] {
            let validity = Validity::from_now(Timestamp::from_unix_s(unix_s), Duration::MAX);
            let _ = (
                validity.lifetime(),
                validity.renew_at(7),
                validity.is_renewal_overdue(Timestamp::EPOCH),
            );
            assert!(validity.dates().is_err(), "{unix_s}");
        }

        let empty = Validity {
            not_before: NOW,
            not_after: NOW,
        };
        assert!(empty.dates().is_err());
    }
}
