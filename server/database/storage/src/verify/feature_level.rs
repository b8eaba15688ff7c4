//! The feature level of a stopped member.
//!
//! Opening the state store or the log writes to it. The level is therefore read beforehand, so that a build that does not
//! support it leaves the files as they were.

use kvorum_core::feature_level::{
    FeatureLevel, FeatureLevelState, META_FEATURE_LEVEL, SupportedLevels, Unsupported,
};
use kvorum_core::raft_log::{Entry, EntryKind};
use kvorum_proto::kvorumpb::{EntryBatch, command::Op};
use prost::Message as _;

use super::read_tables;
use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::raft_log::{LogReplay, RaftLogOptions, SegmentListing};

impl DataDir {
    /// Checks that a build with these levels can run on the member's files, without changing them.
    ///
    /// New, restored and imported stores have no level yet, and pass. So do unreadable files, because opening them reports
    /// the cause.
    ///
    /// # Errors
    /// Returns an error if the files record a level outside `supported`.
    pub fn check_feature_level(&self, supported: SupportedLevels) -> Result<(), Unsupported> {
        let Ok(tables) = read_tables(self.state_disk()) else {
            return Ok(());
        };
        let row = tables
            .meta
            .iter()
            .find(|(key, _)| key == META_FEATURE_LEVEL);
        let flushed = row.map(|(_, row)| FeatureLevelState::decode(row).level);
        if let Some(level) = flushed.filter(|level| *level >= supported.min) {
            return supported.check(level);
        }

        // After a crash, the initial level or its increase may be only in the log. An entry with a level that is too high
        // need not be committed, so it stops the member only when it is applied.
        match flushed.max(highest_logged_level(&*self.log_disk(), tables.applied.0)) {
            Some(level) => supported.check(level.min(supported.max)),
            None => Ok(()),
        }
    }
}

/// Returns the highest level that an entry after `applied` sets, as far as the log is readable.
fn highest_logged_level(log: &dyn Disk, applied: u64) -> Option<FeatureLevel> {
    let listing = SegmentListing::read(log).ok()?;
    let options = RaftLogOptions {
        applied: Some(applied),
        ..RaftLogOptions::default()
    };

    // The entries before a corrupt one still count.
    let mut replay = LogReplay::default();
    let _ = replay.open(log, &listing.segments, &options);
    let unapplied = replay.entries.iter().filter(|entry| entry.index > applied);
    unapplied.filter_map(level_set_by).max()
}

fn level_set_by(entry: &Entry) -> Option<FeatureLevel> {
    if entry.kind != EntryKind::Normal {
        return None;
    }

    let batch = EntryBatch::decode(entry.data.clone()).ok()?;
    let levels = batch
        .commands
        .iter()
        .filter_map(|command| match &command.op {
            Some(Op::FeatureLevel(update)) => Some(FeatureLevel(update.level)),
            _ => None,
        });
    levels.max()
}
