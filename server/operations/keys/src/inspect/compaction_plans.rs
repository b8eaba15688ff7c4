//! Previews of the compactions that an administrator can choose from.

use std::time::Duration;

use kvorum_admin_api::{CompactionPlan, HistoryRetention};
use kvorum_core::Error;
use kvorum_core::mvcc::compaction_preview::CompactionPreview;
use kvorum_core::mvcc::logical_size::RECORD_BYTES;
use kvorum_core::mvcc::stamp;
use kvorum_types::Timestamp;

use super::Inspector;

const HOUR: Duration = Duration::from_hours(1);

impl Inspector {
    /// Previews one compaction per entry of `retention`, skipping those that would remove nothing. Sizes are estimated
    /// from a sample of records.
    ///
    /// Blocks the thread on disk reads. Writers wait for at most one page of keys.
    pub fn plan_compactions(
        &self,
        retention: &[HistoryRetention],
    ) -> Result<Vec<CompactionPlan>, Error> {
        let (current, compacted) = self
            .store()
            .look_up(|index| (index.current(), index.compacted()));
        let an_hour_ago = self.revision_an_hour_ago()?;
        let planned: Vec<(HistoryRetention, i64)> = retention
            .iter()
            .filter_map(|retention| {
                let at = match retention {
                    HistoryRetention::LastHour => an_hour_ago?,
                    HistoryRetention::Revisions(count) => current.checked_sub_unsigned(*count)?,
                };
                // Nothing precedes the first revision.
                (at > compacted.max(1)).then_some((*retention, at))
            })
            .collect();
        let revisions: Vec<i64> = planned.iter().map(|(_, at)| *at).collect();

        let mut preview = CompactionPreview::new(&revisions);
        while preview.page(&*self.store().index()?) {}
        let times = self.revision_times(&revisions)?;
        let mut plans = Vec::new();
        let removed = preview.finish().into_iter().zip(times);
        for ((retention, revision), (removed, time)) in planned.into_iter().zip(removed) {
            if removed.count == 0 {
                continue;
            }

            let mean = self.mean_bytes(&removed.revisions)?;
            plans.push(CompactionPlan {
                retention,
                revision,
                unix_s: time.map(Timestamp::unsigned_s),
                versions: removed.count,
                bytes: removed.count * (mean + RECORD_BYTES),
            });
        }

        Ok(plans)
    }

    /// Returns the latest revision known to be an hour old.
    fn revision_an_hour_ago(&self) -> Result<Option<i64>, Error> {
        let time = self.handle.wall_clock().time().now - HOUR;
        let time_of =
            |revision| Ok::<_, Error>(self.store().time_of(revision)?.map(Timestamp::unix_ms));

        let (current, oldest) = self.history_bounds();
        let found = stamp::estimate_revision_at((oldest.max(2), current), time.unix_ms(), time_of)?;
        Ok(time_of(found)?.map(|_| found))
    }
}
