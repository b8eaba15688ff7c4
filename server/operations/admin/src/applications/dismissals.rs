//! Dismissed warnings about failing instances.
//!
//! They are entries of the setting `dismissed-advice`, beside the names of checks. Members of 0.4.0 ignore them.

use std::fmt;

use kvorum_member::MemberHandle;
use kvorum_settings::DISMISSED_ADVICE;

/// First word of an entry.
const TAG: &str = "instance";
/// Stands for any address, and for no certificate.
const NONE: &str = "-";

/// Dismissal of the present failure of one instance, or of all instances with one certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Dismissal {
    pub(super) user: String,
    /// `None` for all addresses.
    pub(super) address: Option<String>,
    /// Serial number of the certificate's series, which a renewal does not change; `None` for a password.
    pub(super) series: Option<String>,
    /// When it was dismissed.
    pub(super) unix_ms: i64,
}

impl Dismissal {
    pub(super) fn all(member: &MemberHandle) -> Vec<Self> {
        let entries = member.settings().view().list(DISMISSED_ADVICE);
        let entries = entries.iter();
        entries.filter_map(|entry| Self::parse(entry)).collect()
    }

    /// Returns `None` for another kind of entry.
    pub(super) fn parse(entry: &str) -> Option<Self> {
        let words = Vec::from_iter(entry.splitn(5, ' '));
        let [TAG, unix_ms, address, series, user] = words[..] else {
            return None;
        };

        let optional = |word: &str| (word != NONE).then(|| word.to_owned());
        Some(Self {
            user: user.to_owned(),
            address: optional(address),
            series: optional(series),
            unix_ms: unix_ms.parse().ok()?,
        })
    }

    pub(super) fn covers(&self, user: &str, address: &str, series: Option<&str>) -> bool {
        self.user == user
            && self.address.as_ref().is_none_or(|own| own == address)
            && self.series.as_deref() == series
    }
}

impl fmt::Display for Dismissal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address.as_deref().unwrap_or(NONE);
        let series = self.series.as_deref().unwrap_or(NONE);
        // The name goes last, because it may contain spaces.
        write!(f, "{TAG} {} {address} {series} {}", self.unix_ms, self.user)
    }
}
