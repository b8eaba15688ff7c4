//! Points in the past: choosing one, and finding its revision.

use kvorum_admin_api::backups::OpenBackupRequest;
use kvorum_admin_api::queries::RevisionQuery;
use kvorum_admin_api::{ErrorCode, endpoints, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{FormField, FormValues};
use kvorum_ui_logic::pages::keys::past_sources::PastSources;

use super::requests;
use crate::{api, time_zone};

/// Where the keys of a point in the past are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Past {
    /// A revision of this cluster. If it is compacted, the server reads it from the backups.
    History(i64),
    /// A point that only the backups can name.
    Backup(OpenBackupRequest),
}

/// Returns the revisions that the history and, if requested, the backups have.
pub(crate) async fn fetch_past_sources(with_backups: bool) -> Result<PastSources, ApiError> {
    let overview = api::get(endpoints::GetOverview).await?;
    let backups = if with_backups {
        api::get(endpoints::GetBackupOverview).await.ok()
    } else {
        None
    };
    let backups = backups.and_then(|backups| match backups.state {
        Some(state) => Some(state.inventory?.ranges),
        None => backups
            .setting(kvorum_settings::BACKUP_TARGET)
            .is_none()
            .then(Vec::new),
    });
    Ok(PastSources {
        compact_revision: overview.now.store.compact_revision,
        backups,
    })
}

/// Finds a time or a revision. With neither, it is the latest backup.
///
/// # Errors
/// Returns an error if the history does not have it, and the user has no backups to read.
pub(super) async fn locate(point: OpenBackupRequest, is_root: bool) -> Result<Past, ApiError> {
    let compacted = fetch_past_sources(false).await?.compact_revision;
    let reason = match (point.revision, point.unix_ms) {
        (Some(revision), _) => match requests::revision(revision).await {
            Ok(found) => return Ok(Past::History(found.revision)),
            Err(error) if error.code == Some(ErrorCode::Compacted) => {
                format!("revision {} has been compacted", format::signed(revision))
            }
            Err(error) => return Err(error),
        },
        (None, Some(unix_ms)) => {
            match api::call(endpoints::FindRevision, &RevisionQuery::at_time(unix_ms)).await {
                // The store was empty at any earlier time, so a mistyped year would delete all keys.
                Ok(found) if found.revision == 1 => {
                    "that time precedes the first change".to_owned()
                }
                Ok(found) => return Ok(Past::History(found.revision)),
                Err(error)
                    if error.code == Some(ErrorCode::NotFound)
                        && unix_ms.unsigned_abs() < api::now_ms() =>
                {
                    format!(
                        "the history begins after that time, at revision {}",
                        format::signed(compacted)
                    )
                }
                Err(error) => return Err(error),
            }
        }
        (None, None) => return Ok(Past::Backup(point)),
    };

    if !is_root {
        return Err(ApiError::unprocessable(format!(
            "{reason}; an administrator may find it in a backup"
        )));
    }
    match fetch_past_sources(true).await?.backups {
        Some(ranges) if ranges.is_empty() => Err(ApiError::unprocessable(format!(
            "{reason}, and there are no backups; to reach further back in the future, set up backups, or keep more history \
             with the setting auto-compaction-retention"
        ))),
        _ => Ok(Past::Backup(point)),
    }
}

/// Returns the fields of a form that selects a point. `range` has the oldest and the latest revision of the history.
pub(super) fn point_fields(range: Option<(i64, i64)>, with_latest_backup: bool) -> Vec<FormField> {
    let available = range.map_or_else(String::new, |(oldest, latest)| {
        let (oldest, latest) = (format::signed(oldest), format::signed(latest));
        let older = if with_latest_backup {
            ", and older ones from the backups"
        } else {
            ""
        };
        format!("Revisions {oldest} to {latest} are available{older}.")
    });
    let now = time_zone::moment(api::now_ms().cast_signed());
    let mut options = vec![("time", "A time"), ("revision", "A revision")];
    options.extend(with_latest_backup.then_some(("backup", "The latest backup")));

    vec![
        FormField::select("by", "Go back to", &options),
        FormField::text("time", "Time")
            .value(&now)
            .hint("In the selected time zone.")
            .shown_if("by", &["time"]),
        FormField::input("revision", "Revision", "number")
            .hint(&available)
            .shown_if("by", &["revision"]),
    ]
}

/// Reads the fields of [`point_fields`].
pub(super) fn parse_point(values: &FormValues) -> Result<OpenBackupRequest, ApiError> {
    let mut point = OpenBackupRequest::default();
    match values.get("by") {
        "time" => {
            let time = time_zone::parse(values.get("time"))
                .map_err(|error| ApiError::invalid_input(&format!("invalid time: {error}")))?;
            point.unix_ms = Some(time.unix_ms());
        }
        "revision" => {
            let revision = values
                .get("revision")
                .trim()
                .parse()
                .ok()
                .filter(|revision| *revision > 0);
            let invalid = || ApiError::invalid_input("invalid revision: must be a positive number");
            point.revision = Some(revision.ok_or_else(invalid)?);
        }
        // The latest backup may have changed since it was opened.
        _ => api::backups::close(),
    }
    Ok(point)
}
