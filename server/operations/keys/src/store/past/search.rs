//! Pages through the past, newest change first: in the store's history, and then in the backups.
//!
//! The position of a search is one revision, so the member keeps nothing between two pages. If the backups fail, the page
//! says so, and has what was found before.

use std::time::{Duration, Instant};

use kvorum_admin_api::backups::OpenBackupRequest;
use kvorum_admin_api::changes::{ChangeEntry, ChangeList, RevisionRange};
use kvorum_admin_api::past::{PastEnd, PastSearch};
use kvorum_backup::{BaseState, KeySelection, Selection, Window};
use kvorum_member::{AdminError, AuthInfo};
use kvorum_settings::BACKUP_TARGET;
use kvorum_types::Timestamp;

use super::Backups;
use super::excerpts::Request;
use crate::inspect::RevisionAtTime;
use crate::inspect::changes::ChangesRequest;
use crate::inspect::stamps;
use crate::store::key_range::KeyInterval;
use crate::store::{KeyRevisions, KeyStore};
use crate::text::named_count;
use crate::values::masking::key_mask;

/// Number of change logs of one page of changes. A busy site writes that many in an hour.
const PAGE_FILES: usize = 360;
/// Largest number of change logs that the history of a key reads in one step.
const HISTORY_FILES_MAX: usize = 2000;
/// Number of change logs of one step from which the snapshot before them is likely to be cheaper than the earlier ones.
const SNAPSHOT_FILES_MIN: usize = 100;
/// Time after which the history of a key takes no further step.
const HISTORY_TIME: Duration = Duration::from_secs(2);
/// Number of pages from the latest change on in which a row is looked up, and their number of entries.
const LOOKUP_PAGES: usize = 5;
const LOOKUP_ENTRIES: usize = 1000;

/// Position of a search in the backups.
struct Search {
    backups: Backups,
    /// The newest revision that has not been searched.
    last: i64,
    /// Position of the range that has it.
    position: usize,
    past: PastSearch,
}

impl Search {
    /// Starts at a revision. `first_of` returns the first revision of a range that this search can use.
    fn start(backups: Backups, last: i64, first_of: fn(i64) -> i64) -> Self {
        let mut ranges = backups.lineage.ranges.iter();
        let position = ranges.position(|range| first_of(range.from_revision) <= last);
        let mut search = Self {
            position: position.unwrap_or(backups.lineage.ranges.len()),
            backups,
            last,
            past: PastSearch::default(),
        };

        if search.bounds().is_none_or(|(_, end)| end < last) {
            search.enter_range();
        }
        search
    }

    /// Returns the first and the last revision of the current range, or `None` at the end of the search.
    fn bounds(&self) -> Option<(i64, i64)> {
        let range = self.backups.lineage.ranges.get(self.position)?;
        Some((range.from_revision, range.to_revision))
    }

    /// Passes the gap before the current range.
    fn enter_range(&mut self) {
        let lineage = &self.backups.lineage;
        match lineage.ranges.get(self.position) {
            Some(range) if self.last >= range.to_revision => {
                let gaps = lineage.gaps(self.last, self.position);
                self.past.gaps.extend(gaps);
                self.last = range.to_revision;
            }
            Some(_) => {}
            None if self.last <= 1 => self.past.end = Some(PastEnd::Complete),
            None => {
                self.past.gaps.extend(lineage.losses_until(self.last));
                self.past.end = Some(PastEnd::BackupsStart);
            }
        }
    }

    /// Continues in the next range that begins by the current revision.
    fn leave_range(&mut self) {
        self.position += 1;
        while self.bounds().is_some_and(|(first, _)| first > self.last) {
            self.position += 1;
        }
        self.enter_range();
    }

    fn request(&self, keys: KeySelection, files: usize, base: BaseState) -> Request {
        let window = Window::Files(files);
        Request::new(Selection { keys, window, base }, self.last)
    }

    /// Returns `before` for the next page, and the progress.
    fn finish(self) -> (Option<i64>, PastSearch) {
        let is_in_backups = self.past.end.is_none();
        let past = PastSearch {
            is_in_backups,
            ..self.past
        };
        (is_in_backups.then_some(self.last + 1), past)
    }
}

fn failed(error: AdminError) -> PastSearch {
    PastSearch {
        end: Some(PastEnd::Failed),
        error: Some(error.message),
        ..PastSearch::default()
    }
}

impl KeyStore {
    /// Returns why a search ends at `oldest`, the start of the store's history, unless it continues in the backups.
    fn end_of_history(&self, oldest: i64) -> Option<PastEnd> {
        if oldest <= 1 {
            Some(PastEnd::Complete)
        } else if self.member.settings().view().get(BACKUP_TARGET).is_none() {
            Some(PastEnd::NoBackups)
        } else if self.backups.is_none() {
            Some(PastEnd::NotPermitted)
        } else {
            None
        }
    }

    /// Returns one page of the changes under a prefix. A page is either from the store's history or from the backups.
    pub async fn changes(
        &self,
        auth_info: AuthInfo,
        request: ChangesRequest,
    ) -> Result<ChangeList, AdminError> {
        let oldest = self.oldest_revision();
        if request.before - 1 <= oldest && self.end_of_history(oldest).is_none() {
            let listed = self.changes_in_backups(auth_info, request).await;
            let list = listed.unwrap_or_else(|error| ChangeList {
                past: failed(error),
                ..ChangeList::default()
            });
            return Ok(ChangeList {
                revision: self.latest_revision(),
                ..list
            });
        }

        let (mut list, oldest) = self.list_changes(auth_info, request).await?;
        if list.next.is_none() {
            list.past.end = self.end_of_history(oldest);
            list.past.is_in_backups = list.past.end.is_none();
            list.next = list.past.is_in_backups.then_some(oldest + 1);
        }
        Ok(list)
    }

    async fn list_changes(
        &self,
        auth_info: AuthInfo,
        request: ChangesRequest,
    ) -> Result<(ChangeList, i64), AdminError> {
        let (range, mask) = (KeyInterval::prefix(&request.prefix), key_mask(&self.member));
        let list = self.inspect(auth_info, &range, move |inspector| {
            inspector.list_changes(&request, &mask)
        });
        list.await
    }

    async fn changes_in_backups(
        &self,
        auth_info: AuthInfo,
        mut request: ChangesRequest,
    ) -> Result<ChangeList, AdminError> {
        let last = request.before - 1;
        // A range has the keys at its first revision, but not the change of that revision.
        let mut search = Search::start(self.find_backups(last).await?, last, |first| first + 1);

        let mut list = ChangeList::default();
        if let Some((first, _)) = search.bounds() {
            if search.last > first {
                let keys = KeySelection::new(&request.prefix, true);
                let wanted = search.request(keys, PAGE_FILES, BaseState::Changed);
                let excerpt = self.excerpt_of(&search.backups, &wanted).await?;
                let (base, base_time) = (excerpt.base, excerpt.base_time);

                request.before = search.last + 1;
                (list, _) = self
                    .pinned(excerpt)
                    .list_changes(auth_info, request)
                    .await?;
                (search.last, search.past.searched_unix_ms) = match list.next {
                    Some(next) => (next - 1, list.past.searched_unix_ms),
                    None => (base, base_time.map(Timestamp::unsigned_ms)),
                };
            }
            if search.last <= first {
                search.leave_range();
            }
        }

        let oldest = search.backups.lineage.ranges.last();
        list.history_start_unix_ms = oldest.map(|range| range.from_unix_ms.unsigned_abs());
        (list.next, list.past) = search.finish();
        Ok(list)
    }

    /// Returns the revision from which a list of the changes up to a time starts. It is later if a gap has that time.
    pub async fn last_revision_until(
        &self,
        time: Timestamp,
        is_root: bool,
    ) -> Result<i64, AdminError> {
        // A later time would count as a clock that was set back.
        let time = time.min(self.member.time().now);
        let oldest = match self.revision_at_time(time, is_root).await? {
            RevisionAtTime::Found(revision) => return Ok(revision),
            RevisionAtTime::AtMost(oldest) if self.end_of_history(oldest).is_none() => oldest,
            RevisionAtTime::AtMost(oldest) => return Ok(oldest),
            RevisionAtTime::Unknown(unknown) => {
                return Err(AdminError::unprocessable(unknown.to_string()));
            }
        };

        let backups = self.find_backups_at(time).await?;
        let ranges = &backups.lineage.ranges;
        let position = backups.lineage.position_at(time).unwrap_or(ranges.len());
        let newer = position.checked_sub(1).map(|newer| &ranges[newer]);
        let after_gap = newer.map_or(oldest, |newer| newer.from_revision.min(oldest));
        let Some(range) = ranges
            .get(position)
            .filter(|range| time.unix_ms() <= range.to_unix_ms)
        else {
            return Ok(after_gap);
        };

        let point = OpenBackupRequest {
            unix_ms: Some(time.unix_ms()),
            revision: None,
            timeline: Some(range.timeline.clone()),
        };
        let (point, _) = backups.locate(point).await?;
        let is_undone = point.revision > range.to_revision;
        Ok(if is_undone { after_gap } else { point.revision })
    }

    /// Returns the revisions, up to `last`, of the row that has that one in the list of changes.
    ///
    /// Which keys count as constantly changing depends on where a list starts, so this one starts where a client's does.
    pub async fn revisions_of_row(
        &self,
        auth_info: AuthInfo,
        prefix: &[u8],
        last: i64,
    ) -> Result<Vec<RevisionRange>, AdminError> {
        let page = |before| {
            let request = ChangesRequest {
                prefix: prefix.to_vec(),
                author: None,
                before,
                limit: LOOKUP_ENTRIES,
            };
            self.changes(auth_info.clone(), request)
        };

        let mut list = ChangeList {
            next: Some(i64::MAX),
            ..ChangeList::default()
        };
        let has_row = |entry: &&ChangeEntry| RevisionRange::select(&entry.revisions(), last);
        for _ in 0..LOOKUP_PAGES {
            let is_cut = list
                .entries
                .iter()
                .filter(has_row)
                .any(|row| row.is_partial);
            match list.next {
                Some(next) if !list.past.is_in_backups && (next > last || is_cut) => {
                    list.append(page(next).await?);
                }
                _ => break,
            }
        }
        if list.next.is_some_and(|next| next > last) {
            list = page(last + 1).await?;
        }
        if let Some(error) = list.past.error {
            return Err(AdminError::unavailable(error));
        }

        // The rows of different authors overlap.
        let rows = Vec::from_iter(list.entries.iter().filter(has_row));
        let mut row = rows.iter().find(|row| row.last_revision == last);
        if row.is_none() && !rows.is_empty() {
            let store = self.during(prefix, last, last).await?;
            let stamp = store.stamps(vec![last]).await?.pop().flatten();
            let author = stamps::author(stamp.as_ref());
            row = rows.iter().find(|row| row.author == author);
        }

        let alone = || vec![RevisionRange { first: last, last }];
        let mut revisions = row.map_or_else(alone, |row| row.revisions());
        revisions.retain(|range| range.first <= last);
        for range in &mut revisions {
            range.last = range.last.min(last);
        }
        Ok(revisions)
    }

    /// Sets where the history of a key continues, given its changes in the store before a revision.
    pub(in crate::store) fn continue_history(&self, found: &mut KeyRevisions, before: i64) {
        let oldest = found.changes.last().map(|change| change.revision.main);
        if found.is_truncated {
            // The pages overlap, because a change is described by the one before it.
            found.next = oldest.map(|oldest| oldest + i64::from(found.changes.len() > 1));
            return;
        }

        found.past.end = self.end_of_history(found.compact_revision);
        found.past.is_in_backups = found.past.end.is_none();
        let next = oldest.unwrap_or(found.compact_revision).saturating_add(1);
        found.next = found.past.is_in_backups.then_some(next.min(before));
    }

    /// Like [`Self::history`], and continues in the backups for a while.
    pub async fn past_history(
        &self,
        auth_info: AuthInfo,
        key: Vec<u8>,
        before: i64,
        limit: usize,
    ) -> Result<KeyRevisions, AdminError> {
        let mut found = self.history(auth_info, key.clone(), before, limit).await?;
        if !found.past.is_in_backups {
            return Ok(found);
        }

        let oldest = found.changes.last().map(|change| change.revision.main);
        let last = oldest.unwrap_or(before).min(found.compact_revision) - 1;
        let limit = named_count(std::iter::repeat_n(key.len(), limit));

        (found.next, found.past) = match self.search_key(&mut found, &key, last, limit).await {
            Ok(search) => search.finish(),
            Err(error) => (None, failed(error)),
        };
        if found.is_truncated {
            self.continue_history(&mut found, before);
        }
        Ok(found)
    }

    /// Appends the changes of a key in the backups, from revision `last` back.
    async fn search_key(
        &self,
        found: &mut KeyRevisions,
        key: &[u8],
        last: i64,
        limit: usize,
    ) -> Result<Search, AdminError> {
        let mut search = Search::start(self.find_backups(last).await?, last, |first| first);
        let keys = KeySelection::new(key, false);
        let started = Instant::now();
        let mut files = limit.saturating_sub(found.changes.len()) + 1;

        while let Some((first, _)) = search.bounds() {
            // The first snapshot of a range has the version from before it.
            let is_at_start = search.last <= first;
            let wanted = if is_at_start {
                Request::state(keys.clone(), first)
            } else {
                search.request(keys.clone(), files, BaseState::None)
            };
            let excerpt = self.excerpt_of(&search.backups, &wanted).await?;
            let (base, base_time) = (excerpt.base, excerpt.base_time);
            let is_slow = excerpt.files_since_snapshot >= Some(SNAPSHOT_FILES_MIN);
            let known = found.changes.len();
            self.pinned(excerpt)
                .add_versions(found, key, search.last, limit)
                .await?;

            // Where there is no index, the version in a snapshot says how far back the key has not changed.
            if is_slow
                && base > first
                && found.changes.len() - known < SNAPSHOT_FILES_MIN / 2
                && !found.is_truncated
            {
                let state = self
                    .excerpt_of(&search.backups, &Request::state(keys.clone(), base))
                    .await?;
                if state.index().revision_at(key, base).is_some() {
                    self.pinned(state)
                        .add_versions(found, key, base, limit)
                        .await?;
                }
            }
            if found.is_truncated {
                break;
            }

            let oldest = found.changes.last().map(|change| change.revision.main - 1);
            search.last = base.min(oldest.unwrap_or(base));
            if is_at_start {
                search.leave_range();
            } else {
                search.past.searched_unix_ms = base_time.map(Timestamp::unsigned_ms);
            }

            // Without an index, a file may well lack the key.
            files = files.saturating_mul(4).min(HISTORY_FILES_MAX);
            let oldest = found.changes.last().and_then(|change| change.kv.as_ref());
            let is_created =
                found.changes.len() > known && oldest.is_some_and(|kv| kv.version == 1);
            if is_created || started.elapsed() >= HISTORY_TIME || found.changes.len() >= limit {
                break;
            }
        }
        Ok(search)
    }

    /// Appends the changes of a key that this store has, from revision `newest` back.
    async fn add_versions(
        &self,
        found: &mut KeyRevisions,
        key: &[u8],
        newest: i64,
        limit: usize,
    ) -> Result<(), AdminError> {
        let (mut changes, key) = (found.changes.clone(), key.to_vec());
        let added = self.inspector().run(move |inspector| {
            let has_more = inspector.add_key_changes(&mut changes, &key, newest, limit)?;
            Ok((changes, has_more))
        });
        (found.changes, found.is_truncated) = added.await?;
        Ok(())
    }
}
