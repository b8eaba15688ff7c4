//! Lockout of a stolen host: the review of all that has access, its confirmation, and the remaining tasks.

use kvorum_types::MemberId;
use serde::{Deserialize, Serialize};

use crate::AuditEvent;

/// Period whose changes a review shows unless another is requested, in days.
pub const REVIEW_DAYS: u32 = 30;

/// All that has access to the cluster, for an administrator to confirm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LockoutReview {
    /// ID of the compromised member.
    pub member_id: MemberId,
    /// Its name.
    pub member_name: String,
    /// False if that member was removed earlier.
    pub is_member: bool,
    /// Start of the period whose changes are marked, in Unix milliseconds.
    pub since_unix_ms: i64,
    /// Members, certificates, users, roles and settings.
    pub items: Vec<AccessItem>,
    /// Successful events of the audit log in that period, newest first.
    pub events: Vec<AuditEvent>,
    /// Short digest of the member ID and all fingerprints, which changes with any item.
    pub code: String,
}

/// Member, certificate, user, role or setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessItem {
    /// Kind and name, such as `user/alice`.
    pub id: String,
    /// Digest of the content, in hexadecimal. Confirming it keeps exactly this content.
    pub fingerprint: String,
    /// Description for a person.
    pub detail: String,
    /// Section of the review.
    pub group: AccessGroup,
    /// True if it was created or changed in the period.
    pub is_recent: bool,
}

/// Section of a review.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum AccessGroup {
    /// Its private key is on the stolen host, so it cannot be confirmed.
    Stolen,
    /// Key with an administrator's rights that was generated on the stolen host. Rejected by default.
    ExposedAdministrator,
    /// Application's key that was generated on the stolen host. Kept by default, and then a task until it is revoked.
    ExposedApplication,
    /// Receives the new keys.
    Member,
    /// Administrator certificate, or user with the role `root`.
    Administrator,
    /// Decides where backups go and who can read them.
    Backup,
    /// Any other user or role. All are shown, because they have no dates and a thief can flush the audit log.
    Account,
    /// Anything else.
    #[default]
    Other,
}

impl AccessGroup {
    /// All sections with their headings, in order.
    pub const ALL: [(Self, &str); 8] = [
        (Self::Stolen, "On the stolen host; always locked out"),
        (
            Self::ExposedAdministrator,
            "Administrators' keys that may have been generated on the stolen host; locked out unless you keep them",
        ),
        (
            Self::ExposedApplication,
            "Applications' keys that were generated on the stolen host; the thief can use them until you replace them",
        ),
        (Self::Member, "Members that receive the new keys"),
        (Self::Administrator, "Administrators"),
        (
            Self::Backup,
            "Backup target and keys in the cluster settings",
        ),
        (Self::Account, "Other users and roles"),
        (Self::Other, "Other recent certificates and settings"),
    ];
}

impl LockoutReview {
    /// Returns the items of a section that an administrator must see.
    pub fn section(&self, group: AccessGroup) -> impl Iterator<Item = &AccessItem> {
        let is_shown = move |item: &&AccessItem| item.is_recent || group != AccessGroup::Other;
        self.items
            .iter()
            .filter(move |item| item.group == group)
            .filter(is_shown)
    }

    /// Returns the number of items that no section shows, because they are neither powerful nor recent.
    #[must_use]
    pub fn unlisted(&self) -> usize {
        let is_unlisted = |item: &&AccessItem| item.group == AccessGroup::Other && !item.is_recent;
        self.items.iter().filter(is_unlisted).count()
    }

    /// Returns the IDs of the items that are rejected unless an administrator keeps them.
    pub fn rejected_by_default(&self) -> impl Iterator<Item = &String> {
        let items = self.section(AccessGroup::ExposedAdministrator);
        items.map(|item| &item.id)
    }

    /// Returns the request that confirms all items except those with the `rejected` IDs.
    #[must_use]
    pub fn confirm(&self, rejected: &[String]) -> LockoutRequest {
        let kept = self
            .items
            .iter()
            .filter(|item| item.group != AccessGroup::Stolen && !rejected.contains(&item.id));
        LockoutRequest {
            member: self.member_id.to_string(),
            confirmed: kept.map(|item| item.fingerprint.clone()).collect(),
        }
    }
}

/// Request to lock out a stolen host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LockoutRequest {
    /// Name or ID of the member. It may have been removed earlier.
    pub member: String,
    /// Fingerprints of the items that keep their access. All others lose it, including those created since the review.
    pub confirmed: Vec<String>,
}

/// Result of a lockout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LockoutReport {
    /// Items that have lost their access.
    pub withdrawn: Vec<String>,
    /// What only a person can do, one sentence each.
    pub tasks: Vec<String>,
}
