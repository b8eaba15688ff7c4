//! Plans: the writes that turn the current keys into those of a source. A rollback, a restore, an import, a copy and a
//! rename differ only in the source.

use std::iter::Sum;
use std::ops::Add;

use serde::{Deserialize, Serialize};

use super::ChangeAuthor;
use super::changes::{KeyDiff, RevisionRange};
use super::display::name_keys;
use crate::{ByteString, format};

/// Where the wanted keys come from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum KeySource {
    /// The same keys at this revision of the store's history.
    Revision(i64),
    /// The same keys in the open backup with this ID. Requires the root role.
    Backup(String),
    /// This other key or prefix.
    Copy(ByteString),
    /// This other key or prefix. Each of its keys is deleted in the transaction that writes the new one.
    Rename(ByteString),
    /// A Kubernetes namespace and its objects, as they were before it was marked for deletion. Only missing keys are
    /// written. The request's prefix is that of the API server, such as `/registry/`.
    Namespace(NamespaceSource),
}

/// Kubernetes namespace to bring back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NamespaceSource {
    /// Its name.
    pub name: String,
    /// The latest revision to take it from. By default, that is the one before its last deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
}

/// Request to compare keys with a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    /// The key to write, or the prefix of the keys.
    pub key: ByteString,
    /// True if `key` is a prefix.
    pub is_prefix: bool,
    /// Where the wanted keys come from.
    pub source: KeySource,
    /// True to also replace the values of existing keys. By default, only missing keys are written.
    #[serde(default)]
    pub overwrite: bool,
    /// True to also delete the keys that the source lacks. Not with an empty prefix, a copy or a rename.
    #[serde(default)]
    pub prune: bool,
    /// Keys to leave out. A name that ends with a slash covers that folder. While a name matches no key, it is an
    /// error to prune a whole folder, because that folder may have been meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<ByteString>,
    /// Undoes one entry of the changes: this is its `last_revision`, and the source is the revision before its first. Only
    /// the entry's keys are written or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_until: Option<i64>,
    /// Limits an undo to these revisions, in ascending order, such as the `written_revisions` of a bulk operation. By
    /// default, it covers all revisions of the entry's author.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undo_only: Vec<RevisionRange>,
}

impl PlanRequest {
    /// Returns `true` if the request is an undo, and the change at `revision` is later than what it undoes, or in between.
    #[must_use]
    pub fn is_later_change(&self, revision: i64) -> bool {
        let (KeySource::Revision(before), Some(last)) = (&self.source, self.undo_until) else {
            return false;
        };
        revision > last || revision > *before && !RevisionRange::select(&self.undo_only, revision)
    }
}

/// Request to apply a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ApplyPlanRequest {
    /// The request that returned the plan.
    pub plan: PlanRequest,
    /// `expected_revision` of the plan. No key that changed after it is written.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub expected_revision: i64,
    /// Keys of the plan to leave out, by their exact names.
    #[serde(default)]
    pub exclude: Vec<ByteString>,
}

/// What a plan does with a key that differs from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum PlanAction {
    /// Creates it.
    Create,
    /// Replaces its value.
    Overwrite,
    /// Deletes it.
    Delete,
    /// Nothing, because the request does not allow overwriting.
    Keep,
}

/// Reason to leave a key out of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The user may not write it.
    PermissionDenied,
}

/// Size of a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TxnSize {
    /// Number of puts and deletes.
    pub operations: u64,
    /// Upper bound of the encoded size, in bytes.
    pub bytes: u64,
}

impl TxnSize {
    /// Returns `true` if neither number exceeds that of `limit`.
    #[must_use]
    pub const fn fits(self, limit: Self) -> bool {
        self.operations <= limit.operations && self.bytes <= limit.bytes
    }
}

impl Add for TxnSize {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            operations: self.operations + other.operations,
            bytes: self.bytes + other.bytes,
        }
    }
}

impl Sum for TxnSize {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(Self::default(), Add::add)
    }
}

/// The differences between the current keys and a source. The numbers include the keys that have an obstacle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyPlan {
    /// Revision of the store that the source was compared with.
    pub expected_revision: i64,
    /// Number of keys to create.
    pub create: u64,
    /// Number of keys to overwrite.
    pub overwrite: u64,
    /// Number of keys to delete, without the old names of a rename.
    pub delete: u64,
    /// Number of keys that keep their value, because the request does not allow overwriting.
    pub keep: u64,
    /// Number of keys that need no change.
    pub unchanged: u64,
    /// Number of keys that are left alone because they have a lease, now or in the source.
    pub leased: u64,
    /// The first 200 keys of each action, up to 1,000 that have an obstacle, and up to 1,000 that changed after
    /// `undo_until`.
    pub keys: Vec<PlannedKey>,
    /// Size of the writes that are not in `keys`.
    pub unlisted: TxnSize,
    /// Size of the largest transaction.
    pub limit: TxnSize,
    /// True if kube-apiserver owns some of the keys to write.
    pub has_kubernetes: bool,
    /// Number of keys that `except` leaves out.
    #[serde(default)]
    pub excluded: u64,
    /// For a rollback, the state that it restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<PastState>,
    /// Up to the first 100 of the keys that `leased` counts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leased_keys: Vec<ByteString>,
    /// Number of keys that are not pruned, because a part of their name starts with a dot.
    #[serde(default)]
    pub hidden: u64,
    /// Up to the first 100 of those.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hidden_keys: Vec<ByteString>,
    /// The names in `except` that match no key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmatched_exclusions: Vec<ByteString>,
    /// Name of the cluster whose keys were compared.
    pub cluster_name: String,
    /// Sentences about what the plan does not bring back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// An earlier state of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PastState {
    /// Its revision.
    pub revision: i64,
    /// Time at which that revision was written, in Unix milliseconds; `None` if it is unknown.
    pub unix_ms: Option<u64>,
    /// Its timeline in the backups; `None` for the store's history.
    pub timeline: Option<String>,
}

impl PastState {
    /// Names the state, such as `revision 3 of the history, written 14:05`. `moment` formats Unix milliseconds.
    pub fn describe(&self, moment: impl Fn(i64) -> String) -> String {
        let source = match &self.timeline {
            Some(timeline) => format!("the backups (timeline {timeline})"),
            None => "the history".to_owned(),
        };
        let time = self
            .unix_ms
            .map(|unix_ms| format!(", written {}", moment(unix_ms.cast_signed())));
        format!(
            "revision {} of {source}{}",
            self.revision,
            time.unwrap_or_default()
        )
    }
}

/// Key in a [`KeyPlan`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlannedKey {
    /// The key, from its current value to the wanted one.
    pub diff: KeyDiff,
    /// What the plan does with it.
    pub action: PlanAction,
    /// Reason to leave it out.
    pub obstacle: Option<Obstacle>,
    /// Its latest change, if the history has it.
    pub last_change: Option<LastChange>,
    /// Size of its writes.
    pub size: TxnSize,
}

impl PlannedKey {
    /// Returns `true` if the user may not write the key.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        self.obstacle == Some(Obstacle::PermissionDenied)
    }
}

/// Latest change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LastChange {
    /// Revision of the change.
    pub revision: i64,
    /// Its time in Unix milliseconds; `None` if it is unknown.
    pub unix_ms: Option<u64>,
    /// Who made it.
    pub author: ChangeAuthor,
}

/// What remains of a plan after some keys were left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanSelection {
    /// Number of keys to write.
    pub keys: u64,
    /// Number of those that are created.
    pub create: u64,
    /// Number of those that are overwritten.
    pub overwrite: u64,
    /// Number of those that are deleted.
    pub delete: u64,
    /// True if they fit into one transaction.
    pub is_atomic: bool,
}

impl PlanSelection {
    /// Returns each number of keys that is not zero, with its action and a text such as `3 to delete`.
    pub fn counts(self) -> impl Iterator<Item = (PlanAction, String)> {
        let all = [
            (PlanAction::Delete, self.delete, "delete"),
            (PlanAction::Overwrite, self.overwrite, "overwrite"),
            (PlanAction::Create, self.create, "create"),
        ];
        all.into_iter()
            .filter(|(_, keys, _)| *keys > 0)
            .map(|(action, keys, verb)| (action, format!("{} to {verb}", format::count(keys))))
    }

    /// Completes a request to confirm, as in `4 keys, deleting 1`.
    #[must_use]
    pub fn describe_keys(self) -> String {
        let keys = format::plural(self.keys, "key", "keys");
        match self.delete {
            0 => keys,
            deleted => format!("{keys}, deleting {}", format::count(deleted)),
        }
    }

    /// Says what happens if a key changes after the preview.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        if self.is_atomic {
            "One transaction. If another client changes one of these keys after this preview, nothing is written."
        } else {
            "Too large for one transaction, so clients will see intermediate states. If another client changes a key \
             after this preview, that key is skipped and the operation reports an error. An interrupted operation can \
             be repeated."
        }
    }
}

impl KeyPlan {
    /// Returns the number of keys that differ from the source.
    #[must_use]
    pub const fn differing(&self) -> u64 {
        self.create + self.overwrite + self.delete + self.keep
    }

    /// Returns the keys that the user may not write.
    pub fn denied(&self) -> impl Iterator<Item = &ByteString> {
        self.keys
            .iter()
            .filter(|key| key.is_denied())
            .map(|key| &key.diff.key)
    }

    /// Returns what remains without the `excluded` ones of the listed keys.
    #[must_use]
    pub fn select(&self, excluded: &[ByteString]) -> PlanSelection {
        let writes = self
            .keys
            .iter()
            .filter(|key| key.action != PlanAction::Keep);
        let (left_out, selected): (Vec<_>, Vec<_>) =
            writes.partition(|key| excluded.contains(&key.diff.key));

        let size = self.unlisted + selected.iter().map(|key| key.size).sum();
        let left_out = |action| left_out.iter().filter(|key| key.action == action).count() as u64;
        let create = self.create - left_out(PlanAction::Create);
        let overwrite = self.overwrite - left_out(PlanAction::Overwrite);
        let delete = self.delete - left_out(PlanAction::Delete);

        PlanSelection {
            keys: create + overwrite + delete,
            create,
            overwrite,
            delete,
            is_atomic: size.fits(self.limit),
        }
    }

    /// Returns sentences that name the keys that are left out although the user did not exclude them, and the exclusions
    /// that have no effect.
    #[must_use]
    pub fn describe_omissions(&self) -> Vec<String> {
        let unmatched = &self.unmatched_exclusions;
        let all = [
            (
                "left alone because of a lease",
                &self.leased_keys,
                self.leased,
            ),
            (
                "kept because a name starts with a dot",
                &self.hidden_keys,
                self.hidden,
            ),
            (
                "excluded, but matching no key",
                unmatched,
                unmatched.len() as u64,
            ),
        ];

        all.into_iter()
            .filter(|(_, keys, _)| !keys.is_empty())
            .map(|(reason, keys, total)| {
                let names = name_keys(keys.iter().map(ByteString::bytes), total);
                format!("{reason}: {names}")
            })
            .collect()
    }

    /// Says how many keys a rename leaves behind, and why, if `deselected` are left out. `None` if it moves all of them.
    #[must_use]
    pub fn describe_unmoved(&self, deselected: &[ByteString]) -> Option<String> {
        let left_out = self.select(&[]).keys - self.select(deselected).keys;
        let all = [
            (self.leased, "because of a lease"),
            (self.keep, "because the new name exists"),
            (self.excluded + left_out, "left out"),
        ];
        let total: u64 = all.iter().map(|(keys, _)| keys).sum();
        let reasons: Vec<_> = all
            .iter()
            .filter(|(keys, _)| *keys > 0)
            .map(|(keys, reason)| format!("{} {reason}", format::count(*keys)))
            .collect();

        let keys = format::plural(total, "key keeps its", "keys keep their");
        (total > 0).then(|| format!("{keys} old name: {}.", reasons.join(", ")))
    }

    /// Counts the keys that need no decision, such as `249 unchanged, 2 with a lease left alone`. Empty for none.
    #[must_use]
    pub fn describe_untouched(&self) -> String {
        let all = [
            (self.unchanged, "unchanged"),
            (self.excluded, "excluded"),
            (self.leased, "with a lease left alone"),
        ];
        let counts = all
            .iter()
            .filter(|(keys, _)| *keys > 0)
            .map(|(keys, label)| format!("{} {label}", format::count(*keys)));
        counts.collect::<Vec<_>>().join(", ")
    }
}
