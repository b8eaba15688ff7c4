//! Lockout of a stolen host: the review of all that has access, its confirmation, and the remaining tasks.

use std::collections::BTreeSet;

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
    /// User of a certificate. Unless that is root, the certificate is rejected together with its user.
    pub user: Option<String>,
}

impl AccessItem {
    /// Returns `true` if this item loses its access when the items with the `rejected` IDs do. A lockout deletes a rejected
    /// user, whose certificates would otherwise stay administrators, or open the account of a later user of that name.
    #[must_use]
    pub fn is_rejected(&self, rejected: &[String]) -> bool {
        let deletable = self.user.as_ref().filter(|user| *user != "root");

        self.group == AccessGroup::Stolen
            || rejected.contains(&self.id)
            || deletable.is_some_and(|user| rejected.contains(&format!("user/{user}")))
    }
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
    /// Application's key that was generated on the stolen host. Rejected by default; if it is kept, it is a task until it is revoked.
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
    /// Returns `true` if the items of this section are rejected unless an administrator keeps them.
    #[must_use]
    pub const fn is_rejected_by_default(self) -> bool {
        matches!(self, Self::ExposedAdministrator | Self::ExposedApplication)
    }

    /// All sections with their headings, in order.
    pub const ALL: [(Self, &str); 8] = [
        (Self::Stolen, "On the stolen host; always locked out"),
        (
            Self::ExposedAdministrator,
            "Administrators' keys that may have been generated on the stolen host; locked out unless you keep them",
        ),
        (
            Self::ExposedApplication,
            "Applications' keys that were generated on the stolen host; locked out unless you keep them",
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
        let items = self.items.iter();
        let exposed = items.filter(|item| item.group.is_rejected_by_default());
        exposed.map(|item| &item.id)
    }

    /// Says which applications stop when the `rejected` items lose their access, and what to do. Returns `None` if none does.
    #[must_use]
    pub fn describe_new_files(&self, rejected: &[String]) -> Option<String> {
        let names: BTreeSet<&str> = self
            .section(AccessGroup::ExposedApplication)
            .filter(|item| item.is_rejected(rejected))
            .filter_map(|item| item.user.as_deref())
            .collect();

        (!names.is_empty()).then(|| {
            format!(
                "These applications need new files wherever they use a key from the stolen host: {}. After the lockout, \
                 run `kvorum app add NAME --out-dir NEW_DIR` for each, and restart it with those files.",
                Vec::from_iter(names).join(", ")
            )
        })
    }

    /// Returns the request that confirms all items except those that are [rejected](AccessItem::is_rejected).
    #[must_use]
    pub fn confirm(&self, rejected: &[String]) -> LockoutRequest {
        let kept = self.items.iter().filter(|item| !item.is_rejected(rejected));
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
