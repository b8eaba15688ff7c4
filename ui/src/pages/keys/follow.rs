//! Keeps a view of keys live, without downloading it again while only other keys change.

use kvorum_admin_api::queries::ChangeCheckQuery;
use kvorum_admin_api::{base64, endpoints};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api;
use crate::live_context::use_live;

/// The keys that a view shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watched {
    pub(crate) prefix: Vec<u8>,
    /// True if the view shows only how many keys each subfolder has.
    pub(crate) is_shallow: bool,
    /// Revision at which the view was loaded; `None` if that failed.
    pub(crate) revision: Option<i64>,
}

/// Increments `refresh` when the watched keys have changed. `watched` is `None` while the view is loading or paused, so
/// requests do not pile up on a slow link. Returns the latest revision at which the view is known to be current.
///
/// The store's revision arrives once a second. Each new one causes at most one request, `interval_ms` after the last.
pub(crate) fn follow_changes(
    watched: Memo<Option<Watched>>,
    refresh: RwSignal<u32>,
    interval_ms: u64,
) -> Memo<Option<i64>> {
    let live = use_live();
    let store_revision = live.select(|overview| overview.now.store.revision);
    let is_checking = RwSignal::new(false);
    let checked = RwSignal::new(None::<(Watched, i64)>);
    let unchanged_until = Memo::new(move |_| {
        let (keys, revision) = checked.get()?;
        (Some(keys) == watched.get()).then_some(revision)
    });

    // The effect's value is the store's revision at the last request, and the time of that.
    Effect::new(move |last: Option<(i64, u64)>| {
        let now = (store_revision.get(), live.clock_ms.get());
        let last = last.unwrap_or_default();
        let is_due = !is_checking.get() && now.0 != last.0 && now.1.abs_diff(last.1) >= interval_ms;
        let Some(keys) = watched.get().filter(|_| is_due) else {
            return last;
        };

        match unchanged_until.get_untracked().or(keys.revision) {
            Some(after) if after == now.0 => {}
            Some(after) => {
                is_checking.set(true);
                spawn_local(async move {
                    if let Some(revision) = check(&keys, after).await {
                        let _ = checked.try_set(Some((keys, revision)));
                    } else {
                        let _ = refresh.try_update(|count| *count += 1);
                    }
                    let _ = is_checking.try_set(false);
                });
            }
            None => refresh.update(|count| *count += 1),
        }
        now
    });
    unchanged_until
}

/// Returns the revision up to which the keys are unchanged. After an error, the view's own request reports the problem.
async fn check(keys: &Watched, after: i64) -> Option<i64> {
    let query = ChangeCheckQuery {
        prefix: None,
        prefix64: Some(base64::encode_url(&keys.prefix)),
        only_readable: true,
        after,
        shallow: keys.is_shallow,
    };
    let check = api::call(endpoints::CheckChanges, &query).await.ok()?;
    (!check.has_changed).then_some(check.revision)
}
