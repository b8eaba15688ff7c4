//! Finds the files of an excerpt, on the member that can read the backup target.
//!
//! A *segment* is a snapshot and the change logs up to the next one. The member knows the files of the last segment, and
//! the ends of the others from its summary. It takes the files of an earlier segment from that segment's `index`, which also
//! says which keys they have, or else lists them.

mod index;
mod segment;

use std::sync::Arc;

use kvorum_core::backend::Record;
use kvorum_core::mvcc::time_search::UnknownState;
use kvorum_pki::recovery_key::BackupKey;
use kvorum_types::Timestamp;
use parking_lot::Mutex;

use crate::backup_target::TargetError;
use crate::catalog::{PlanError, RestorablePoint, RestorePoint, Timeline};
use crate::excerpt::{BaseState, ExcerptPlan, KeySelection, Selection, Window};
use crate::format::{DecryptionKeys, Entry, EntryKind, TimelineId};
use crate::site::Site;
use index::ChangeIndex;
use segment::Segment;

/// Number of change logs before a snapshot that are searched for deletions.
const EARLIER_FILES: usize = 100;
/// Tolerated difference between the clocks of a browser and the cluster.
const CLOCK_TOLERANCE: std::time::Duration = std::time::Duration::from_secs(60);

/// Reason why the files of a point cannot be found.
#[derive(Debug, thiserror::Error)]
pub enum FindError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error(transparent)]
    UnknownState(#[from] UnknownState),
    #[error("the backups do not contain that point; the last one before it is {0}")]
    NotCovered(RestorablePoint),
    #[error("a backup file between revisions {0} and {1} is missing")]
    Missing(i64, i64),
    #[error("no running member can read the backups now; try again")]
    NotListed,
}

/// Parameters of [`FileFinder::find`].
#[derive(Debug)]
pub struct FindRequest {
    /// By default, the most recent one that has the point.
    pub timeline: Option<TimelineId>,
    pub point: RestorePoint,
    /// Without it, all change logs from the snapshot to the point are found.
    pub selection: Option<Selection>,
    pub now: Timestamp,
}

/// Result of [`FileFinder::find`].
#[derive(Debug)]
pub struct FoundFiles {
    pub plan: ExcerptPlan,
    /// Set if the requested point is not in the backups, and this is the last revision before it.
    pub fallback: Option<i64>,
    /// First revision of the timeline.
    pub oldest_revision: i64,
}

#[derive(Debug, Default)]
struct Known {
    /// The writer's last listing, with the entries that it has added since.
    site: Option<Site>,
    /// Index of the change logs that this member has written since the last snapshot.
    recent: ChangeIndex,
    /// The segment that was listed last. A long search returns to it many times.
    listed: Option<Arc<Segment>>,
}

/// What a member knows about the files of its site. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileFinder(Arc<Mutex<Known>>);

impl FileFinder {
    pub(crate) fn set_site(&self, site: &Site) {
        let mut known = self.0.lock();
        known.site = Some(site.clone());
        known.listed = None;
    }

    /// Frees everything, because this member no longer reads the backups.
    pub(crate) fn clear(&self) {
        *self.0.lock() = Known::default();
    }

    /// Notes the keys of a change log that is about to be written.
    pub(crate) fn add_changes(&self, records: &[Record]) {
        self.0.lock().recent.add(records);
    }

    /// Notes an entry that has been written.
    pub(crate) fn add_entry(&self, entry: Entry) {
        let mut known = self.0.lock();
        if entry.kind == EntryKind::Changes {
            known.recent.confirm(entry);
        }
        if let Some(site) = &mut known.site {
            site.catalog.add(entry);
        }
    }

    /// Starts the next segment. Returns the content of the index of the one that `timeline` has completed with its last
    /// snapshot, and the snapshot at its start, unless that segment is too short to need one.
    pub(crate) fn finish_segment(
        &self,
        site: &Site,
        timeline: &Timeline,
    ) -> Option<(Entry, Vec<u8>)> {
        let recent = std::mem::take(&mut self.0.lock().recent);
        let position = timeline.snapshots.len().checked_sub(2)?;
        let segment = Segment::in_catalog(site, timeline, position)?;
        Some((segment.snapshot, segment.encode(&recent)?))
    }

    /// Finds the files for a point. `readers` are the member's current keys.
    pub(crate) async fn find(
        &self,
        key: &BackupKey,
        readers: DecryptionKeys,
        request: FindRequest,
    ) -> Result<FoundFiles, FindError> {
        let site = self.0.lock().site.clone();
        let mut site = site.ok_or(FindError::NotListed)?;
        site.readers = readers;

        let (timeline, point, fallback) = choose_timeline(&site, &request)?;
        let position = choose_segment(&timeline, point, request.selection.as_ref());
        site.read_earlier_keys(key, timeline.snapshots[position])
            .await?;

        let segment = self.segment(&mut site, key, &timeline, position).await?;
        if let RestorePoint::Time(time) = request.point {
            segment.check_time(&timeline, time, request.now)?;
        }

        let files = point.needed(&segment.changes).to_vec();
        let (changes, window_files) = match &request.selection {
            Some(selection) => self.select(&segment, &files, selection),
            None => (files, 0),
        };

        let mut earlier = Vec::new();
        let deleted_keys = match &request.selection {
            Some(selection) if selection.base == BaseState::WithDeleted => {
                Some(selection.keys.clone())
            }
            // Release 0.6.0 selects no keys for its view of the latest backup.
            None if request.point == RestorePoint::Latest => Some(KeySelection::new(b"", true)),
            _ => None,
        };
        // The existing keys are correct without these files.
        if let Some(keys) = deleted_keys
            && position > 0
            && let Ok(previous) = self.segment(&mut site, key, &timeline, position - 1).await
        {
            let files = RestorePoint::Revision(segment.snapshot.revision).needed(&previous.changes);
            let last_files = Selection {
                keys,
                window: Window::Files(EARLIER_FILES),
                base: BaseState::None,
            };
            earlier = self.select(&previous, files, &last_files).0;
        }

        let plan = ExcerptPlan {
            timeline: timeline.id,
            point,
            snapshot: segment.snapshot,
            changes,
            window_files,
            earlier,
            readers: site.readers,
        };
        Ok(FoundFiles {
            plan,
            fallback,
            oldest_revision: timeline.snapshots[0].revision,
        })
    }

    fn select(
        &self,
        segment: &Segment,
        files: &[Entry],
        selection: &Selection,
    ) -> (Vec<Entry>, usize) {
        match &segment.index {
            Some(index) => index.select(files, selection),
            None => self.0.lock().recent.select(files, selection),
        }
    }

    async fn segment(
        &self,
        site: &mut Site,
        key: &BackupKey,
        timeline: &Timeline,
        position: usize,
    ) -> Result<Arc<Segment>, FindError> {
        if let Some(segment) = Segment::in_catalog(site, timeline, position) {
            return Ok(Arc::new(segment));
        }

        let listed = self.0.lock().listed.clone();
        if let Some(segment) = listed.filter(|listed| listed.is_at(timeline, position)) {
            return Ok(segment);
        }
        if let Some(segment) = Segment::from_index(site, key, timeline, position).await {
            return Ok(Arc::new(segment));
        }

        let segment = Arc::new(Segment::list(site, key, timeline, position).await?);
        self.0.lock().listed = Some(Arc::clone(&segment));
        Ok(segment)
    }
}

/// Returns the timeline and the point to read. If that is not the requested one, also returns its revision.
fn choose_timeline(
    site: &Site,
    request: &FindRequest,
) -> Result<(Timeline, RestorePoint, Option<i64>), FindError> {
    let error = match site.catalog.timeline_with(request.timeline, request.point) {
        Ok(timeline) => return Ok((timeline, request.point, None)),
        Err(error) => error,
    };

    // No file is written while no key changes, so a time may lie after the last one. The requesting member checks that
    // against its history.
    let last = error.fallback().ok_or(error)?;
    match request.point {
        RestorePoint::Latest => {}
        RestorePoint::Time(time) if time <= request.now + CLOCK_TOLERANCE => {}
        _ => return Err(FindError::NotCovered(last)),
    }

    let point = RestorePoint::Revision(last.revision);
    let timeline = site.catalog.timeline_with(Some(last.timeline), point)?;
    Ok((timeline, point, Some(last.revision)))
}

/// Returns the position of the last snapshot up to a point. One at the point itself has none of the changes before it.
fn choose_segment(
    timeline: &Timeline,
    point: RestorePoint,
    selection: Option<&Selection>,
) -> usize {
    let point = match (point, selection.map(|selection| selection.window)) {
        (RestorePoint::Revision(last), Some(window)) if window != Window::After(last) => {
            RestorePoint::Revision(last - 1)
        }
        _ => point,
    };
    let mut snapshots = timeline.snapshots.iter();
    snapshots
        .rposition(|snapshot| point.includes(snapshot))
        .unwrap_or(0)
}
