//! Dismissed warnings about failing instances.
//!
//! They are one versioned record. Before feature level 4, they are entries of the setting `dismissed-advice`, where members of
//! 0.6.0 read and write them.

use std::fmt;

use kvorum_admin_api::instances::AttemptKind;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_core::feature_level::FeatureLevel;
use kvorum_member::settings::ChangeAuthor;
use kvorum_member::{AdminError, DISMISSALS_RECORD, MemberHandle, Record, Unreadable};
use kvorum_settings::DISMISSED_ADVICE;
use serde::{Deserialize, Serialize};

/// Does not exist until the setting is converted.
const RECORD: Record<Vec<Dismissal>> = Record::json(DISMISSALS_RECORD);
/// First word of an entry of the setting.
const TAG: &str = "instance";
/// Stands in an entry for any address, and for no certificate.
const NONE: &str = "-";

/// Dismissal of the present failure of one instance, or of all instances with one certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Returns none if the record is unreadable, so that no warning is hidden.
    pub(super) fn all(member: &MemberHandle) -> Vec<Self> {
        Self::read(member).unwrap_or_default()
    }

    pub(super) fn read(member: &MemberHandle) -> Result<Vec<Self>, Unreadable> {
        let recorded = RECORD.get(&member.console())?;
        Ok(recorded.unwrap_or_else(|| Self::in_setting(member)))
    }

    /// Edits the dismissals. If another member has changed them meanwhile, edits those.
    pub(super) async fn change(
        member: &MemberHandle,
        author: &ChangeAuthor,
        edit: impl Fn(&mut Vec<Self>),
    ) -> Result<(), AdminError> {
        member.read_barrier().await?;
        if !has_record_format(member) {
            let mut dismissals = Self::in_setting(member);
            edit(&mut dismissals);
            return Self::write_setting(member, author, &dismissals).await;
        }

        let edit = |recorded: &mut Option<Vec<Self>>| {
            edit(recorded.get_or_insert_with(|| Self::in_setting(member)));
        };
        Ok(RECORD.update(member, edit).await?)
    }

    /// Moves the dismissals from the setting into the record, if the feature level allows that.
    pub(super) async fn convert(
        member: &MemberHandle,
        author: &ChangeAuthor,
    ) -> Result<(), AdminError> {
        if has_record_format(member) && !Self::in_setting(member).is_empty() {
            Self::change(member, author, |_| {}).await?;
            Self::write_setting(member, author, &[]).await?;
        }
        Ok(())
    }

    /// Returns the kind under which a failure is dismissed. Members of 0.6.0 know no exports, so until feature level 5 such a
    /// dismissal ends with the exporter's next read.
    pub(super) fn stored_kind(member: &MemberHandle, kind: AttemptKind) -> AttemptKind {
        match kind {
            AttemptKind::Export if member.feature_level().level < FeatureLevel::V0_7 => {
                AttemptKind::Read
            }
            kind => kind,
        }
    }

    pub(super) fn covers(&self, user: &str, address: &str, series: Option<&str>) -> bool {
        self.user == user
            && self.address.as_ref().is_none_or(|own| own == address)
            && self.series.as_deref() == series
    }

    /// Returns `true` if it hides failures of this kind. All kinds but connections share a warning.
    pub(super) fn hides(&self, kind: AttemptKind) -> bool {
        (self.kind == AttemptKind::Connection) == (kind == AttemptKind::Connection)
    }
}

fn has_record_format(member: &MemberHandle) -> bool {
    member.feature_level().level >= FeatureLevel::V0_6
}

/// The format of feature levels 2 and 3.
impl Dismissal {
    fn in_setting(member: &MemberHandle) -> Vec<Self> {
        let entries = member.settings().view().list(DISMISSED_ADVICE);
        let entries = entries.iter();
        entries.filter_map(|entry| Self::parse(entry)).collect()
    }

    /// Replaces all dismissals in the setting, and keeps its other entries.
    async fn write_setting(
        member: &MemberHandle,
        author: &ChangeAuthor,
        dismissals: &[Self],
    ) -> Result<(), AdminError> {
        let entries = member.settings().view().list(DISMISSED_ADVICE);
        let checks = entries.into_iter();
        let checks = checks.filter(|entry| Self::parse(entry).is_none());
        let entries = checks.chain(dismissals.iter().map(ToString::to_string));

        let value = serde_json::Value::from_iter(entries).to_string();
        let changes = SettingChanges::default().set(DISMISSED_ADVICE, value);
        member.settings().update(author, &changes).await?;
        Ok(())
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
}

impl fmt::Display for Dismissal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address.as_deref().unwrap_or(NONE);
        let series = self.series.as_deref().unwrap_or(NONE);
        let kind = match self.kind {
            AttemptKind::Connection => "connection",
            AttemptKind::Read | AttemptKind::Export => "read",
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
