//! Reads the backups through the member that takes them.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use kvorum_admin::queries;
use kvorum_admin::queries::Query;
use kvorum_admin::queries::backups::{BackupRequest, PlannedFiles, restore_point};
use kvorum_admin_api::backups::{BackupInventory, BackupState, OpenBackupRequest};
use kvorum_admin_api::{ErrorCode, MemberResponse, base64};
use kvorum_backup::{BackupFile, DecryptionKeys, ExcerptPlan, PrivateKey, Selection, Window};
use kvorum_core::MemberId;
use kvorum_keys::inspect::RevisionAtTime;
use kvorum_member::AdminError;
use kvorum_types::Timestamp;

use crate::state::ConsoleState;

/// The member that reports on the backups.
#[derive(Clone)]
pub(super) struct BackupSource {
    console: Arc<ConsoleState>,
    id: MemberId,
    pub(super) name: String,
    /// ID of the timeline that this cluster's history continues, if that is known.
    own_timeline: Option<String>,
}

/// Start of a file.
pub(super) struct OpenFile {
    file: BackupFile,
    start: Bytes,
    /// Size of the whole file.
    pub(super) bytes: u64,
}

impl BackupSource {
    /// Finds the member that takes the backups. While they are paused, all members report, and the one that sees the
    /// latest state is chosen.
    pub(super) async fn find(console: &Arc<ConsoleState>) -> Option<(Self, BackupState)> {
        let reports = console
            .admin
            .queries
            .query_all(queries::backups::State)
            .await;

        let sources = reports.into_iter().filter_map(|report| {
            let MemberResponse::Report(Some(state)) = report.response else {
                return None;
            };
            let source = Self {
                console: Arc::clone(console),
                id: report.member_id,
                name: report.member_name,
                own_timeline: own_timeline(console, &state),
            };
            Some((source, state, report.is_self))
        });
        let best = sources.max_by_key(|(_, BackupState { report, .. }, is_self)| {
            (
                !report.is_paused,
                !report.is_last_known,
                report.latest_unix_ms,
                *is_self,
            )
        });
        best.map(|(source, state, _)| (source, state))
    }

    /// Like [`find`](Self::find), but requires that the member has opened the target. The inventory names the own timeline.
    pub(super) async fn readable(
        console: &Arc<ConsoleState>,
    ) -> Result<(Self, BackupInventory), AdminError> {
        match Self::find(console).await {
            Some((
                source,
                BackupState {
                    inventory: Some(mut inventory),
                    ..
                },
            )) if !inventory.is_last_known => {
                inventory.timeline.clone_from(&source.own_timeline);
                Ok((source, inventory))
            }
            Some((_, state)) => {
                let problem = state
                    .report
                    .last_error
                    .as_deref()
                    .unwrap_or("not connected yet; try again");
                let message = format!("failed to read the backup target: {problem}");
                Err(AdminError::unavailable(message))
            }
            None => Err(not_running()),
        }
    }

    pub(super) async fn request<Q: Query<Wire = BackupRequest>>(
        &self,
        request: Q,
    ) -> Result<Q::Response, String> {
        self.console.admin.queries.query_one(self.id, request).await
    }

    /// Selects the files for a time or a revision.
    pub(super) async fn plan(
        &self,
        request: OpenBackupRequest,
        selection: Option<Selection>,
    ) -> Result<ExcerptPlan, AdminError> {
        let OpenBackupRequest {
            unix_ms,
            revision,
            timeline,
        } = request;
        let planned = match unix_ms {
            Some(unix_ms) => self.plan_time(unix_ms, timeline).await?,
            None => {
                let planned = self.request(queries::backups::Plan {
                    unix_ms,
                    revision,
                    timeline,
                    selection: selection.clone(),
                });
                planned.await.map_err(AdminError::unprocessable)?
            }
        };

        // A member of release 0.6.0 names all files from the last snapshot on, which suffices for the keys at one revision.
        let has_window = selection
            .is_some_and(|selection| Some(selection.window) != revision.map(Window::After));
        if has_window && planned.window_files.is_none() {
            return Err(AdminError::conflict(format!(
                "member {} takes the backups, and must be upgraded before their changes can be listed",
                self.name
            )));
        }

        let invalid = || AdminError::new(ErrorCode::Internal, "invalid list of backup files");

        let mut entries = planned
            .files
            .iter()
            .map(|name| match BackupFile::parse(name) {
                Some(BackupFile::Entry(entry)) => Ok(entry),
                _ => Err(invalid()),
            });
        let snapshot = entries.next().ok_or_else(invalid)??;
        let earlier = entries.by_ref().take(planned.earlier_files);
        let keys = PrivateKey::parse_file(&planned.readers.0).map_err(|_| invalid())?;

        Ok(ExcerptPlan {
            timeline: planned.timeline.parse().map_err(|_| invalid())?,
            point: restore_point(
                unix_ms.map(Timestamp::from_unix_ms),
                planned.revision.or(revision),
            ),
            snapshot,
            earlier: earlier.collect::<Result<_, _>>()?,
            changes: entries.collect::<Result<_, _>>()?,
            window_files: planned.window_files.unwrap_or(0),
            readers: DecryptionKeys::new(keys),
        })
    }

    /// Selects the files for a time, by default in the cluster's own timeline. Another one may end with the very accident
    /// that a restore has undone.
    async fn plan_time(
        &self,
        unix_ms: i64,
        timeline: Option<String>,
    ) -> Result<PlannedFiles, AdminError> {
        let unknown = |problem: String| {
            AdminError::unprocessable(format!(
                "{problem}. To use a revision or another timeline, choose it in the list of backups (`kvorum backup list`; \
                 --revision, --timeline)"
            ))
        };

        let timeline = timeline.or_else(|| self.own_timeline.clone());
        if timeline.is_none() {
            return Err(unknown(
                "no backup is known to be of this cluster's timeline".to_owned(),
            ));
        }
        let is_own = timeline == self.own_timeline;
        let planned = self
            .request(queries::backups::Plan {
                unix_ms: Some(unix_ms),
                revision: None,
                timeline,
                selection: None,
            })
            .await
            .map_err(unknown)?;

        // The time is after the last file. Only the history can show that no key has changed in between.
        let Some(last) = planned.revision else {
            return Ok(planned);
        };
        let in_history = self
            .console
            .store
            .revision_at_time(Timestamp::from_unix_ms(unix_ms), true);
        match in_history.await? {
            RevisionAtTime::Found(revision) | RevisionAtTime::AtMost(revision)
                if is_own && revision == last =>
            {
                Ok(planned)
            }
            _ => Err(unknown(format!(
                "timeline {} ends before that time, at revision {last}",
                planned.timeline
            ))),
        }
    }

    /// Reads the first part of a file.
    pub(super) async fn open(self, file: BackupFile) -> Result<OpenFile, AdminError> {
        let (start, bytes) = self.read(file, 0).await?;
        Ok(OpenFile { file, start, bytes })
    }

    /// Reads the next part of an open file, if it has one.
    pub(super) async fn read_ahead(self, mut open: OpenFile) -> Result<OpenFile, AdminError> {
        let offset = open.start.len() as u64;
        if offset < open.bytes {
            let (part, _) = self.read(open.file, offset).await?;
            open.start = [open.start, part].concat().into();
        }
        Ok(open)
    }

    /// Returns all parts of a file.
    pub(super) fn parts(
        self,
        open: OpenFile,
    ) -> impl Stream<Item = Result<Bytes, AdminError>> + Send {
        let OpenFile { file, start, bytes } = open;
        let rest = stream::try_unfold(start.len() as u64, move |offset| {
            let source = self.clone();
            async move {
                if offset >= bytes {
                    return Ok(None);
                }
                let (part, _) = source.read(file, offset).await?;
                let next = offset + part.len() as u64;
                Ok(Some((part, next)))
            }
        });
        stream::iter([Ok(start)]).chain(rest)
    }

    async fn read(&self, file: BackupFile, offset: u64) -> Result<(Bytes, u64), AdminError> {
        let failed = |reason: &str| {
            let message = format!(
                "failed to read the backup through member {}: {reason}",
                self.name
            );
            AdminError::unavailable(message)
        };
        let file = file.to_string();

        let part = self
            .request(queries::backups::Read { file, offset })
            .await
            .map_err(|reason| failed(&reason))?;
        let content = base64::decode(&part.base64)
            .filter(|content| !content.is_empty())
            .ok_or_else(|| failed("invalid response"))?;
        Ok((content.into(), part.file_bytes))
    }
}

fn own_timeline(console: &ConsoleState, state: &BackupState) -> Option<String> {
    let inventory = state.inventory.as_ref()?;

    // Paused backups do not name it. A restore skips revisions, so earlier timelines end before the history.
    let status = console.member.status();
    let history = status.compact_revision..=status.revision;
    let adjoining = inventory
        .ranges
        .first()
        .filter(|range| history.contains(&range.to_revision));
    inventory
        .timeline
        .clone()
        .or_else(|| Some(adjoining?.timeline.clone()))
}

pub(super) fn not_running() -> AdminError {
    AdminError::conflict(
        "no reachable member is taking backups: set them up on the Backups page, or with `kvorum backup setup`",
    )
}
