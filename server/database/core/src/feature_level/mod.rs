//! Feature level: the replicated number that gates new commands, fields, peer messages and file formats.
//!
//! Each build supports all levels up to its highest, so stored data opens in every later release. The cluster's level
//! rises only when all members support the next one, and only after a waiting period or on request
//! (`replica/upgrade.rs`). Until then, every member can be rolled back to its previous binary. A member that encounters
//! unknown data stops instead of skipping it (`decode`).
//!
//! **Whatever changes the result of applying an entry begins at a new level.** Below that level, and in the replay of old
//! entries, a member decides exactly as the previous release does, so the code for the earlier decision stays. A new
//! variant in a replicated record needs the new level too.
//!
//! The changes since 0.6.0 begin at [`FeatureLevel::V0_7`]; return it from `required_level` for a new command. To add a
//! level, add a constant to [`FeatureLevel`], and raise [`SupportedLevels::RELEASE`] and [`FeatureLevel::TEST`].

mod decode;

use kvorum_proto::kvorumpb::{
    AuthOp, Command, FeatureLevelUpdate, auth_op, ca_op, command::Op, console_op,
};
use prost::Message as _;

pub use crate::types::FeatureLevel;
pub use decode::{decode_batch, decode_exact};

use crate::backend::MetadataWrite;
use crate::mvcc::MvccStore;

/// Meta key of the level. The value is an encoded `FeatureLevelUpdate`.
pub const META_FEATURE_LEVEL: &str = "feature_level";

/// Feature levels at which a build can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedLevels {
    /// Highest level.
    pub max: FeatureLevel,
}

impl SupportedLevels {
    /// Levels of a packaged binary.
    pub const RELEASE: Self = Self {
        max: FeatureLevel::V0_7,
    };

    /// Levels of a binary that stands in for the next release in tests.
    pub const TEST: Self = Self {
        max: FeatureLevel::TEST,
    };

    /// Creates the levels up to and including `max`.
    #[must_use]
    pub const fn up_to(max: u32) -> Self {
        Self {
            max: FeatureLevel(max),
        }
    }

    /// Returns the highest level to which a member with this configured limit lets the cluster rise.
    #[must_use]
    pub fn offered(self, limit: Option<FeatureLevel>) -> FeatureLevel {
        let limit = limit.unwrap_or(self.max).max(FeatureLevel::UNGATED);
        limit.min(self.max)
    }

    /// Checks that a build with these levels can run at `level`.
    ///
    /// # Errors
    /// Returns an error if the level is too high.
    pub fn check(self, level: FeatureLevel) -> Result<(), Unsupported> {
        let max = self.max;
        if level > max {
            return Err(Unsupported::LevelTooHigh { level, max });
        }
        Ok(())
    }
}

/// Data that this build cannot process. The member must stop; its files are intact.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    /// The cluster has been upgraded beyond this build.
    #[error(
        "the cluster is at feature level {level}, but this version of kvorum supports levels up to {max}: install the \
         version that the cluster was upgraded to, and keep the data directory"
    )]
    LevelTooHigh {
        /// Level of the cluster.
        level: FeatureLevel,
        /// Highest level of this build.
        max: FeatureLevel,
    },
    /// A log entry has valid checksums, but unknown content.
    #[error(
        "log entry {index} contains a command or field that this version of kvorum does not know: install the version \
         that wrote it or a later one, and keep the data directory"
    )]
    UnknownEntry {
        /// Index of the entry, which was not applied.
        index: u64,
    },
}

/// Replicated feature level, and the progress of the waiting period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureLevelState {
    /// Level of the cluster.
    pub level: FeatureLevel,
    /// Higher level that all members support, and how long they have supported it, in milliseconds.
    pub next: Option<(FeatureLevel, u64)>,
}

impl Default for FeatureLevelState {
    fn default() -> Self {
        Self {
            level: FeatureLevel::BASE,
            next: None,
        }
    }
}

impl FeatureLevelState {
    /// Decodes the row [`META_FEATURE_LEVEL`]. A row that cannot be decoded counts as a level that no build supports.
    #[must_use]
    pub fn decode(row: &[u8]) -> Self {
        let unknown = Self {
            level: FeatureLevel(u32::MAX),
            next: None,
        };
        FeatureLevelUpdate::decode(row).map_or(unknown, |update| Self::from_update(&update))
    }

    /// Returns the state in the rows of a meta table.
    #[must_use]
    pub fn from_meta(rows: &[(String, bytes::Bytes)]) -> Self {
        let row = rows.iter().find(|(key, _)| key == META_FEATURE_LEVEL);
        row.map_or_else(Self::default, |(_, row)| Self::decode(row))
    }

    fn from_update(update: &FeatureLevelUpdate) -> Self {
        let level = FeatureLevel(update.level).max(FeatureLevel::BASE);
        let next = FeatureLevel(update.next_level);
        Self {
            level,
            next: (next > level).then_some((next, update.waited_ms)),
        }
    }

    /// Returns the command that sets this state.
    pub(crate) fn to_op(self) -> Op {
        let (next_level, waited_ms) = self.next.map_or((0, 0), |(next, ms)| (next.0, ms));
        Op::FeatureLevel(FeatureLevelUpdate {
            level: self.level.0,
            next_level,
            waited_ms,
        })
    }

    /// Applies an update, unless it would lower the level.
    pub(crate) fn apply(&mut self, update: &FeatureLevelUpdate, store: &mut MvccStore) {
        let new = Self::from_update(update);
        if new.level < self.level {
            return;
        }

        let row = MetadataWrite::MetaPut(META_FEATURE_LEVEL.into(), update.encode_to_vec().into());
        store.add_metadata_write(row);
        *self = new;
    }
}

/// Returns the level from which a command may be proposed.
pub(crate) fn required_level(command: &Command) -> FeatureLevel {
    let Some(op) = &command.op else {
        return FeatureLevel::BASE;
    };
    // No wildcard: each new command must name its level.
    match op {
        Op::Test(_) => FeatureLevel::TEST,
        Op::Auth(AuthOp {
            op: Some(auth_op::Op::UserSetPassword(_)),
        }) => FeatureLevel::V0_6,
        Op::Ca(change) if matches!(change.op, Some(ca_op::Op::UsersDeclare(_))) => {
            FeatureLevel::V0_6
        }
        Op::Ca(change)
            if matches!(
                change.op,
                Some(ca_op::Op::FileReport(_) | ca_op::Op::SectionLimit(_))
            ) =>
        {
            FeatureLevel::V0_7
        }
        Op::Ca(change) if matches!(&change.op, Some(ca_op::Op::CertificateIssued(issued)) if issued.key.as_ref().is_some_and(|key| key.uses_role)) => {
            FeatureLevel::V0_7
        }
        Op::Console(change) if matches!(&change.op, Some(console_op::Op::LinkCreate(link)) if !link.key_binding.is_empty()) => {
            FeatureLevel::V0_6
        }
        Op::Put(_)
        | Op::DeleteRange(_)
        | Op::Txn(_)
        | Op::Compaction(_)
        | Op::LeaseGrant(_)
        | Op::LeaseRevoke(_)
        | Op::LeaseExpire(_)
        | Op::LeaseCheckpoint(_)
        | Op::Alarm(_)
        | Op::Publish(_)
        | Op::ClusterVersion(_)
        | Op::MemberUpdate(_)
        | Op::DigestCheck(_)
        | Op::Auth(_)
        | Op::Ca(_)
        | Op::Console(_)
        | Op::FeatureLevel(_) => FeatureLevel::BASE,
    }
}
