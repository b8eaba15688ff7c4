//! Reads the latest users, CA and settings from the backups of a site, whose timelines may disagree.

use kvorum_core::auth::AuthStore;
use kvorum_core::ca::merge_timelines;
use kvorum_member::SiteState;

use super::access_control::LatestAccess;
use super::error::{RestoreError, describe_branch, explain};
use crate::access::{CheckedStates, Later, Source};
use crate::catalog::Timeline;
use crate::format::{Entry, EntryKind, TimelineId};
use crate::site::Site;

/// The last state of a timeline, or a state of a branch that is too short to be one.
struct LastState {
    timeline: Option<TimelineId>,
    entry: Entry,
    state: SiteState,
}

/// Returns the latest access, as [`merge_timelines`] decides. The site must have a state.
pub(super) async fn read(
    site: &Site,
    chosen: Option<TimelineId>,
    warnings: &mut Vec<String>,
) -> Result<LatestAccess, RestoreError> {
    let timelines = site.catalog.timelines();
    let entries = site.catalog.last_states();
    let Some(&(Some(newest), newest_state)) = entries.first() else {
        return Err(RestoreError::NoBackups(site.folder.to_string()));
    };
    if newest != timelines[0].id {
        warnings.push(format!(
            "later files are incomplete, so certificates, revocations and settings are as of {}",
            newest_state.time
        ));
    }

    let wanted = chosen.unwrap_or(newest);
    let mut checked = CheckedStates::default();
    let mut states = Vec::new();
    for (timeline, entry) in entries {
        checked.add(&entry);
        let is_required = states.is_empty() || timeline == Some(wanted);
        match site.rows(entry).await {
            Ok(rows) => states.push(LastState {
                timeline,
                entry,
                state: SiteState::decode(&rows),
            }),
            Err(error) if !is_required => {
                warnings.push(format!(
                    "the revocations of {} are unknown: {error}",
                    describe_branch(timeline)
                ));
            }
            Err(error) => return Err(explain(site, entry, error)),
        }
    }

    let cas: Vec<_> = states.iter().map(|last| last.state.ca.clone()).collect();
    let named = states.iter().position(|last| last.timeline == Some(wanted));
    let named = named.unwrap_or(0);
    let effective = Vec::from_iter(cas.iter().map(|ca| cas[named].without_lifted(ca)));
    let merged = merge_timelines(&effective, named);
    if let Some(index) = merged.missed_lockout {
        let locked = states[index].timeline;
        if chosen.is_none() {
            return Err(RestoreError::LockoutUndone { locked, newest });
        }
        warnings.push(format!(
            "this undoes the lockout of a stolen host in {}. Repeat it before the thief can connect",
            describe_branch(locked)
        ));
    }
    if merged.has_added_revocations {
        warnings.push(
            "the revocations of other timelines apply too; `kvorum cert list` shows them"
                .to_owned(),
        );
    }

    let latest = states.remove(merged.base);
    let mut others = Vec::new();
    for other in states.into_iter().rev() {
        let base = concurrent_base(site, &timelines, &latest, &other).await;
        others.push(Later {
            state: other.state,
            source: base.map_or(Source::OlderBackup, |base| Source::Concurrent { base }),
        });
    }

    let revisions = site.catalog.entries().map(|entry| entry.end.revision);
    Ok(LatestAccess {
        state: latest.state,
        others,
        checked,
        revision: revisions.max().unwrap_or(0),
    })
}

/// Returns the users from which `latest` and `other` have parted, if both were being written at the same time. What was saved
/// before a timeline began, its cluster has already taken into account.
async fn concurrent_base(
    site: &Site,
    timelines: &[Timeline],
    latest: &LastState,
    other: &LastState,
) -> Option<AuthStore> {
    let find = |id| timelines.iter().find(|timeline| Some(timeline.id) == id);
    let (own, others) = (find(latest.timeline)?, find(other.timeline)?);

    let states = || own.of_kind(EntryKind::State);
    let shared = states().rfind(|entry| others.entries.binary_search(entry).is_ok());
    let start = shared.or_else(|| states().next());
    let start = start.filter(|start| start.order < other.entry.order)?;

    // Without that state, everything that `other` lacks counts as ended.
    Some(match site.rows(start).await {
        Ok(rows) => SiteState::decode(&rows).auth,
        Err(_) => latest.state.auth.clone(),
    })
}
