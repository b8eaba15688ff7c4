//! Dismissed warnings about failing instances.
//!
//! They are entries of the setting `dismissed-advice`, beside the names of checks.

use std::fmt;

use kvorum_admin_api::instances::AttemptKind;
use kvorum_admin_api::settings::SettingChanges;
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
    /// What was rejected.
    pub(super) kind: AttemptKind,
    /// When it was dismissed.
    pub(super) unix_ms: i64,
}

impl Dismissal {
    pub(super) fn all(member: &MemberHandle) -> Vec<Self> {
        let entries = member.settings().view().list(DISMISSED_ADVICE);
        let entries = entries.iter();
        entries.filter_map(|entry| Self::parse(entry)).collect()
    }

    /// Returns the change that replaces all dismissals, and keeps the other entries.
    pub(super) fn replace_all(member: &MemberHandle, dismissals: &[Self]) -> SettingChanges {
        let entries = member.settings().view().list(DISMISSED_ADVICE);
        let checks = entries.into_iter();
        let checks = checks.filter(|entry| Self::parse(entry).is_none());
        let entries = checks.chain(dismissals.iter().map(ToString::to_string));

        let value = serde_json::Value::from_iter(entries).to_string();
        SettingChanges::default().set(DISMISSED_ADVICE, value)
    }

    /// Returns `None` for another kind of entry.
    fn parse(entry: &str) -> Option<Self> {
        let words = Vec::from_iter(entry.splitn(6, ' '));
        let [TAG, unix_ms, kind, address, series, user] = words[..] else {
            return None;
        };
        let kind = match kind {
            "connection" => AttemptKind::Connection,
            "read" => AttemptKind::Read,
            "write" => AttemptKind::Write,
            _ => return None,
        };

        let optional = |word: &str| (word != NONE).then(|| word.to_owned());
        Some(Self {
            user: user.to_owned(),
            address: optional(address),
            series: optional(series),
            kind,
            unix_ms: unix_ms.parse().ok()?,
        })
    }

    pub(super) fn covers(&self, user: &str, address: &str, series: Option<&str>) -> bool {
        self.user == user
            && self.address.as_ref().is_none_or(|own| own == address)
            && self.series.as_deref() == series
    }

    /// Returns `true` if it hides failures of this kind. Reads and writes share a warning, and often a cause.
    pub(super) fn hides(&self, kind: AttemptKind) -> bool {
        (self.kind == AttemptKind::Connection) == (kind == AttemptKind::Connection)
    }
}

impl fmt::Display for Dismissal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address.as_deref().unwrap_or(NONE);
        let series = self.series.as_deref().unwrap_or(NONE);
        let kind = match self.kind {
            AttemptKind::Connection => "connection",
            AttemptKind::Read => "read",
            AttemptKind::Write => "write",
        };

        // The name goes last, because it may contain spaces.
        write!(
            f,
            "{TAG} {} {kind} {address} {series} {}",
            self.unix_ms, self.user
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dismissed_denial_hides_no_rejected_connection() {
        let entry = "instance 7 write 10.0.0.1 - night till";
        let dismissal = Dismissal::parse(entry).expect("it is a dismissal");

        assert_eq!(dismissal.to_string(), entry);
        assert!(dismissal.hides(AttemptKind::Write) && dismissal.hides(AttemptKind::Read));
        assert!(!dismissal.hides(AttemptKind::Connection));
    }
}
