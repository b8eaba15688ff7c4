//! Validity periods and renewal times of certificates.

use rustls_pki_types::CertificateDer;
use time::OffsetDateTime;
use x509_parser::prelude::X509Certificate;

use crate::PkiError;
use crate::der::parsed;

const DAY_S: i64 = 24 * 60 * 60;
/// Tolerated difference between the clocks of members, in seconds.
const SKEW_S: i64 = 60 * 60;
/// Lifetime of a member certificate, in seconds.
pub const MEMBER_CERT_LIFETIME_S: i64 = 30 * DAY_S;
/// Expiry of certificates that do not expire: December 9999, a month short of the maximum, which overflows in some
/// libraries when they convert it to local time.
const UNLIMITED_UNIX: i64 = 253_399_622_400;

/// Validity period, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Start of the period, as a Unix timestamp.
    pub not_before_unix: i64,
    /// End of the period, as a Unix timestamp.
    pub not_after_unix: i64,
}

impl Validity {
    /// Period that is valid at any clock reading. Used for the CAs, whose expiry would add no security because every
    /// member can use their keys.
    pub const UNLIMITED: Self = Self {
        not_before_unix: 0,
        not_after_unix: UNLIMITED_UNIX,
    };

    /// Returns `true` if the period is unlimited.
    #[must_use]
    pub const fn never_expires(&self) -> bool {
        self.not_after_unix >= UNLIMITED_UNIX
    }

    /// Moves the start to 1970, so that the certificate is valid now even if it was issued while the clock was ahead.
    #[must_use]
    pub const fn backdated(self) -> Self {
        Self {
            not_before_unix: 0,
            ..self
        }
    }

    /// Returns the last `lifetime_s` seconds of this period. Used to compute the renewal time of a backdated
    /// certificate.
    #[must_use]
    pub fn last(self, lifetime_s: i64) -> Self {
        self.intersect(Self::from_now(
            self.not_after_unix.saturating_sub(lifetime_s),
            lifetime_s,
        ))
    }

    /// Returns a period that starts now, minus one hour to tolerate clock skew.
    #[must_use]
    pub fn from_now(now_unix: i64, lifetime_s: i64) -> Self {
        Self {
            not_before_unix: now_unix.saturating_sub(SKEW_S),
            not_after_unix: now_unix.saturating_add(lifetime_s),
        }
    }

    /// Returns the time at which a period was created with [`Validity::from_now`], as a Unix timestamp.
    #[must_use]
    pub const fn issued_unix(&self) -> i64 {
        self.not_before_unix.saturating_add(SKEW_S)
    }

    /// Returns the validity period of a certificate.
    pub fn from_certificate(certificate: &CertificateDer<'_>) -> Result<Self, PkiError> {
        Ok(Self::of(&parsed(certificate)?))
    }

    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Self {
        let validity = certificate.validity();
        Self {
            not_before_unix: validity.not_before.timestamp(),
            not_after_unix: validity.not_after.timestamp(),
        }
    }

    /// Returns the overlap of two periods.
    pub(crate) fn intersect(self, other: Self) -> Self {
        Self {
            not_before_unix: self.not_before_unix.max(other.not_before_unix),
            not_after_unix: self.not_after_unix.min(other.not_after_unix),
        }
    }

    /// Returns the lifetime in seconds, without the tolerance for slow clocks at the start.
    #[must_use]
    pub fn lifetime_s(&self) -> i64 {
        match self.not_after_unix.saturating_sub(self.not_before_unix) {
            total if total > SKEW_S => total - SKEW_S,
            total => total.max(0),
        }
    }

    /// Returns the time of renewal: after two thirds of the lifetime, or up to a twentieth of it earlier, so that
    /// members that were created together do not renew at the same time. `jitter` is any number that differs between
    /// members.
    #[must_use]
    pub fn renew_at_unix(&self, jitter: u32) -> i64 {
        let lifetime = self.lifetime_s();
        let earlier = i128::from(lifetime / 20) * i128::from(jitter) / i128::from(u32::MAX);
        let earlier = i64::try_from(earlier).unwrap_or_default();
        self.not_after_unix
            .saturating_sub(lifetime / 3)
            .saturating_sub(earlier)
    }

    /// Returns `true` if the certificate is due for renewal.
    #[must_use]
    pub fn needs_renewal(&self, now_unix: i64, jitter: u32) -> bool {
        now_unix >= self.renew_at_unix(jitter)
    }

    /// Returns `true` if less than a sixth of the lifetime remains, which means that renewal has been failing for a
    /// long time and the operator should be warned.
    #[must_use]
    pub fn is_renewal_overdue(&self, now_unix: i64) -> bool {
        now_unix >= self.not_after_unix.saturating_sub(self.lifetime_s() / 6)
    }

    /// Returns `true` if the period contains `now_unix`.
    #[must_use]
    pub fn contains(&self, now_unix: i64) -> bool {
        (self.not_before_unix..=self.not_after_unix).contains(&now_unix)
    }

    pub(crate) fn dates(&self) -> Result<(OffsetDateTime, OffsetDateTime), PkiError> {
        let from = self.not_before_unix;
        let to = self.not_after_unix;
        if from >= to {
            let text = format!("from {} to {}", date(from), date(to));
            return Err(PkiError::InvalidValidity(text));
        }
        Ok((to_datetime(from)?, to_datetime(to)?))
    }
}

pub(crate) fn to_datetime(unix: i64) -> Result<OffsetDateTime, PkiError> {
    // X.509 cannot encode times before 1950 or after 9999.
    OffsetDateTime::from_unix_timestamp(unix)
        .ok()
        .filter(|date| (1950..=9999).contains(&date.year()))
        .ok_or_else(|| PkiError::InvalidValidity(format!("{unix} seconds since 1970")))
}

/// Formats a time for messages.
pub(crate) fn date(unix: i64) -> String {
    match OffsetDateTime::from_unix_timestamp(unix) {
        Ok(at) => {
            let (hour, minute, second) = at.to_hms();
            format!("{} {hour:02}:{minute:02}:{second:02} UTC", at.date())
        }
        Err(_) => format!("{unix} seconds since 1970"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;

    #[test]
    fn renews_by_two_thirds_of_lifetime() {
        for lifetime in [90, 3600, MEMBER_CERT_LIFETIME_S, 3653 * DAY_S] {
            let validity = Validity::from_now(NOW, lifetime);
            let measured = validity.lifetime_s();
            assert_eq!(measured, lifetime);

            let latest = validity.renew_at_unix(0);
            let earliest = validity.renew_at_unix(u32::MAX);
            assert_eq!(latest, validity.not_after_unix - measured / 3);
            assert_eq!(latest - earliest, measured / 20);
            assert!(!validity.needs_renewal(earliest - 1, u32::MAX));
            assert!(validity.needs_renewal(latest, 0));
            assert!(!validity.is_renewal_overdue(latest));
            assert!(validity.is_renewal_overdue(validity.not_after_unix));
        }
    }

    #[test]
    fn tolerates_one_hour_of_clock_skew() {
        let validity = Validity::from_now(NOW, MEMBER_CERT_LIFETIME_S);
        assert!(validity.contains(NOW - 59 * 60));
        assert!(!validity.contains(NOW - 61 * 60));
        assert!(validity.contains(NOW + MEMBER_CERT_LIFETIME_S));
        assert!(!validity.contains(NOW + MEMBER_CERT_LIFETIME_S + 1));
    }

    #[test]
    fn rejects_extreme_times_without_overflow() {
        for now in [i64::MIN, i64::MAX, -3_000_000_000_000, 300_000_000_000] {
            let validity = Validity::from_now(now, i64::MAX);
            let _ = (
                validity.lifetime_s(),
                validity.renew_at_unix(7),
                validity.is_renewal_overdue(0),
            );
            assert!(validity.dates().is_err(), "{now}");
            let _ = date(now);
        }

        assert!(Validity::from_now(NOW, -SKEW_S).dates().is_err());
        assert_eq!(date(NOW), "2027-01-15 08:00:00 UTC");
    }
}
