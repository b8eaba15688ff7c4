//! Continues the history of a key in the backups, and shows how far that has come.

use kvorum_admin_api::past::{PastEnd, PastSearch};
use kvorum_admin_api::{ByteString, ChangeKind, KeyHistory};
use leptos::prelude::*;

use crate::api;
use crate::components::Timestamp;
use crate::submit::use_submit;

/// The pages of a history that follow the first one, from the backups.
#[derive(Clone, Copy)]
pub(super) struct BackupSearch {
    pub(super) found: RwSignal<Option<KeyHistory>>,
    is_stopped: RwSignal<bool>,
}

impl BackupSearch {
    /// Requests one page after the other, until the history has `limit` changes.
    pub(super) fn follow(first: Memo<Option<KeyHistory>>, limit: RwSignal<i64>) -> Self {
        let search = Self {
            found: RwSignal::new(None),
            is_stopped: RwSignal::new(false),
        };

        // A new change of the key does not move the start of the search.
        let start = Memo::new(move |_| {
            first.with(|first| {
                let first = first.as_ref().filter(|first| !first.is_truncated)?;
                Some((first.key.bytes(), first.next?))
            })
        });
        Effect::new(move || {
            start.with(|_| ());
            limit.track();
            search.found.set(None);
            let is_created =
                |first: &Option<KeyHistory>| first.as_ref().is_some_and(ends_with_creation);
            search.is_stopped.set(first.with_untracked(is_created));
        });

        let request = Memo::new(move |_| {
            let (key, start) = start.get().filter(|_| !search.is_stopped.get())?;
            let stored = first.with(|first| first.as_ref().map_or(0, |first| first.versions.len()));
            search.found.with(|found| match found {
                None => Some((key, start)),
                Some(found) if found.is_truncated => None,
                Some(found) if (stored + found.versions.len()) as i64 > limit.get() => None,
                Some(found) => Some((key, found.next?)),
            })
        });
        let pages = use_submit();
        Effect::new(move || {
            let Some((key, before)) = request.get() else {
                return pages.cancel();
            };
            pages.restart(async move {
                let page = api::history(&key, Some(before), limit.get_untracked()).await;
                let page = page.unwrap_or_else(|error| failed_page(&key, error.message));
                let oldest = |page: &KeyHistory| Some(page.versions.last()?.revision);
                let is_repeated = first.read_untracked().as_ref().and_then(oldest) == oldest(&page);
                search.add(page, is_repeated);
                Ok(())
            });
        });
        search
    }

    /// `is_repeated` is true if the page has no older change than the first one.
    fn add(self, page: KeyHistory, is_repeated: bool) {
        // Few keys have had an earlier life, and ruling it out takes a search of all backups.
        if ends_with_creation(&page) && !is_repeated {
            self.is_stopped.set(true);
        }
        self.found.update(|found| match found {
            Some(found) => found.append(page),
            None => *found = Some(page),
        });
    }

    /// Returns `true` if the search has paused because the list is long enough.
    pub(super) fn is_full(self, history: &KeyHistory, limit: i64) -> bool {
        self.found.with(Option::is_some)
            && history.next.is_some()
            && history.versions.len() as i64 >= limit
    }

    /// Shows how far the search has come, or why it has ended.
    pub(super) fn view(self, history: &KeyHistory) -> AnyView {
        if history.next.is_some() {
            let is_stopped = self.is_stopped.get();
            let (text, action) = if is_stopped && ends_with_creation(history) {
                (
                    "An earlier key may have had this name",
                    "Search the backups",
                )
            } else if is_stopped {
                ("The search of the backups is stopped", "Continue")
            } else {
                ("Searching the backups", "Stop")
            };
            let is_offer = is_stopped && ends_with_creation(history);
            let searched = history.past.searched_unix_ms.filter(|_| !is_offer);
            let reached = searched.map(|unix_ms| view! { ", back to "<Timestamp unix_ms/> });
            let toggle = move |_| self.is_stopped.set(!is_stopped);
            return view! {
                <p class="muted small" role="status">{text}{reached}</p>
                <button on:click=toggle>{action}</button>
            }
            .into_any();
        }

        let is_created = ends_with_creation(history);
        let end = history.past.end;
        let note = history
            .past
            .describe_end()
            .filter(|_| !is_created || end == Some(PastEnd::Failed));
        let retry = move |_| self.found.set(None);

        view! {
            {history.versions.is_empty().then(|| view! { <p class="muted">"No history is retained for this key."</p> })}
            {note.map(|note| view! { <p class="muted small">{note}</p> })}
            {(end == Some(PastEnd::Failed)).then(|| view! { <button on:click=retry>"Try again"</button> })}
        }
        .into_any()
    }
}

fn ends_with_creation(history: &KeyHistory) -> bool {
    let oldest = history.versions.last().map(|oldest| &oldest.change);
    matches!(oldest, Some(ChangeKind::Put { summary }) if summary.version == 1)
}

fn failed_page(key: &[u8], error: String) -> KeyHistory {
    KeyHistory {
        key: ByteString::new(key),
        past: PastSearch {
            end: Some(PastEnd::Failed),
            error: Some(error),
            ..PastSearch::default()
        },
        ..KeyHistory::default()
    }
}
