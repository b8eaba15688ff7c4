//! Loads the list of changes: its live first page, and the older ones from the history and the backups.

use std::sync::Arc;

use kvorum_admin_api::changes::ChangeList;
use kvorum_admin_api::past::PastEnd;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::keys::changes::keep_searched;
use kvorum_ui_logic::pages::keys::follow::Freshness;
use leptos::prelude::*;

use crate::loader::{Loader, use_loader};
use crate::pages::keys::follow::{Watched, follow_changes};
use crate::pages::keys::requests;
use crate::submit::{Submit, use_submit};
use crate::time_zone;

/// Shortest time between two updates of the list.
const LIVE_INTERVAL_MS: u64 = 1500;
/// Number of entries that a search of the backups looks for, before it waits for the user.
const SEARCHED_ENTRIES: usize = 20;

/// State of the search for older entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    /// It starts by itself if the history has too few entries.
    Unstarted,
    Running,
    /// Only the user continues it.
    Waiting,
}

/// The loaded entries.
#[derive(Clone, Copy)]
pub(super) struct Pages {
    /// The URL without a selection.
    filter: Memo<ChangesUrl>,
    pub(super) first: Loader<ChangeList>,
    /// All entries for the current filter; `None` until they are loaded.
    pub(super) list: RwSignal<Option<ChangeList>>,
    /// True once the user has asked for older pages. The list then does not follow the store.
    pub(super) is_paused: RwSignal<bool>,
    search: RwSignal<Search>,
    /// Requests the older pages.
    pub(super) older: Submit,
    pub(super) freshness: Memo<Freshness>,
}

impl Pages {
    /// Loads the first page, and again when it changes.
    pub(super) fn load(url: Memo<ChangesUrl>) -> Self {
        let filter = Memo::new(move |_| url.with(ChangesUrl::unselected));
        let first = use_loader(
            move || filter.get(),
            |filter| async move { requests::changes(&filter, None).await },
        );

        let (list, is_paused) = (RwSignal::new(None::<ChangeList>), RwSignal::new(false));
        let watched = Memo::new(move |_| {
            let is_live = !is_paused.get() && filter.with(|filter| filter.until_unix_ms.is_none());
            (is_live && !first.status.is_loading.get()).then(|| Watched {
                prefix: filter.get().prefix,
                is_shallow: false,
                revision: list.with(|list| list.as_ref().map(|list| list.revision)),
            })
        });
        let pages = Self {
            filter,
            first,
            list,
            is_paused,
            search: RwSignal::new(Search::Unstarted),
            older: use_submit(),
            freshness: follow_changes(watched, first.status.reload, LIVE_INTERVAL_MS),
        };

        let page = Memo::new(move |_| Some((filter.get(), Arc::unwrap_or_clone(first.current()?))));
        Effect::new(move |shown: Option<Option<ChangesUrl>>| {
            let (requested, page) = page.get().unzip();
            if shown.flatten() != requested {
                list.set(None);
                is_paused.set(false);
                pages.older.clear();
                pages.end_search(Search::Unstarted);
            }
            if let Some(page) = page.filter(|_| !is_paused.get_untracked()) {
                pages.show_first(page);
            }
            requested
        });
        pages
    }

    /// Makes the list live again.
    pub(super) fn resume(self) {
        self.is_paused.set(false);
        self.first.status.reload.run(());
    }

    /// Shows a new first page. What the backups have returned stays, unless it no longer connects to that page.
    fn show_first(self, mut page: ChangeList) {
        let known = self.list.get_untracked();
        let known_next = known.as_ref().and_then(|known| known.next);
        let is_kept = known.is_some_and(|known| keep_searched(&mut page, known));
        if !is_kept && known_next != page.next {
            self.end_search(Search::Unstarted);
        }

        let is_short = page.past.is_in_backups && page.entries.len() < SEARCHED_ENTRIES;
        self.list.set(Some(page));
        if is_short && self.search.get_untracked() == Search::Unstarted {
            self.search_until(SEARCHED_ENTRIES);
        }
    }

    fn end_search(self, state: Search) {
        self.older.cancel();
        self.search.set(state);
    }

    fn load_older(self) {
        let count = |list: &Option<ChangeList>| list.as_ref().map_or(0, |list| list.entries.len());
        self.is_paused.set(true);
        self.search_until(self.list.with_untracked(count) + SEARCHED_ENTRIES);
    }

    /// Appends the next page, and further ones from the backups until the list has `wanted` entries.
    fn search_until(self, wanted: usize) {
        self.search.set(Search::Running);
        let filter = self.filter.get_untracked();
        self.older.restart(async move {
            let result = self.append_until(&filter, wanted).await;
            self.search.set(Search::Waiting);
            result
        });
    }

    async fn append_until(self, filter: &ChangesUrl, wanted: usize) -> Result<(), ApiError> {
        while let Some(before) = self.list.with_untracked(|list| list.as_ref()?.next) {
            let page = requests::changes(filter, Some(before)).await?;
            let Some(mut list) = self.list.get_untracked() else {
                break;
            };
            list.append(page);
            let has_failed = list.past.end == Some(PastEnd::Failed);
            if has_failed {
                list.next = Some(before);
            }

            let is_done = has_failed || !list.past.is_in_backups || list.entries.len() >= wanted;
            self.list.set(Some(list));
            if is_done {
                break;
            }
        }
        Ok(())
    }

    /// Says how far back the list goes, and offers to stop or to continue.
    pub(super) fn end_of_list(self) -> AnyView {
        let state = Memo::new(move |_| {
            self.list.with(|list| {
                let list = list.as_ref()?;
                Some((
                    list.past.clone(),
                    list.next.is_some(),
                    list.entries.is_empty(),
                ))
            })
        });
        let is_running = move || self.search.get() == Search::Running;

        let text = move || {
            let (past, has_next, is_empty) = state.get()?;
            let reached = past.searched_unix_ms.map(time_zone::short);
            let progress = match (is_running(), past.is_in_backups, reached) {
                (true, true, Some(time)) => {
                    Some(format!("Searching the backups, back to {time} so far…"))
                }
                (true, true, None) => Some("Searching the backups…".to_owned()),
                (true, false, _) => Some("Searching…".to_owned()),
                (false, _, Some(time)) if past.end != Some(PastEnd::Complete) => {
                    Some(format!("Searched back to {time}."))
                }
                _ => None,
            };

            // A gap may have had changes.
            let is_none = is_empty && !has_next && past.gaps.is_empty();
            let parts = [
                is_none.then(|| "No changes found.".to_owned()),
                progress,
                past.describe_end()
                    .filter(|_| !is_running())
                    .map(|end| sentence(&end)),
            ];
            Some(Vec::from_iter(parts.into_iter().flatten()).join(" "))
        };

        // One button keeps the focus while its label changes.
        let label = Memo::new(move |_| {
            let (past, ..) = state.get().filter(|(_, has_next, _)| *has_next)?;
            Some(match past.end {
                _ if is_running() => "Stop",
                Some(PastEnd::Failed) => "Retry",
                _ if past.is_in_backups => "Continue in the backups",
                _ => "Show older changes",
            })
        });
        let toggle = move |_| {
            if self.search.get_untracked() == Search::Running {
                self.end_search(Search::Waiting);
            } else {
                self.load_older();
            }
        };
        let lacks_backups = move || {
            state
                .get()
                .is_some_and(|(past, ..)| past.end == Some(PastEnd::NoBackups))
        };

        view! {
            <div class="list-end">
                <p class="muted" role="status">{text}</p>
                <Show when=move || label.get().is_some()>
                    <button class="text-button" on:click=toggle>{move || label.get()}</button>
                </Show>
                <Show when=lacks_backups><a href="/backups">"Set up backups"</a></Show>
            </div>
        }
        .into_any()
    }
}
