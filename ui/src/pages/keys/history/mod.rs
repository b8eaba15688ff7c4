//! Key history: when and by whom the key was changed, newest first. One change is expanded into its diff.
//!
//! The changes in the store appear first. If they do not fill the list, it continues in the backups by itself.

mod search;

use std::sync::Arc;

use kvorum_admin_api::{ChangeKind, KeyHistory, KeySummary, KeyVersion, format};
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::rows::preview;
use leptos::prelude::*;

use super::KeysContext;
use super::version_diff::DiffBody;
use crate::auth::use_auth;
use crate::components::{ErrorView, Skeleton, Timestamp, author_badge};
use crate::loader::use_loader;
use crate::{api, time_zone};
use search::BackupSearch;

/// Number of changes that are listed at first, and the most that the server sends.
const LIMITS: [i64; 2] = [50, 500];

#[component]
pub(super) fn HistorySection(params: Memo<(Vec<u8>, Option<i64>)>) -> impl IntoView {
    let context: KeysContext = expect_context();

    let limit = RwSignal::new(LIMITS[0]);
    // For a page of older changes, its key and the revision before which it starts.
    let page = RwSignal::new(None::<(Vec<u8>, i64)>);
    let request = Memo::new(move |_| {
        let key = params.with(|(key, _)| key.clone());
        let before = page
            .get()
            .filter(|(paged, _)| *paged == key)
            .map(|(_, before)| before);
        (key, before, limit.get())
    });
    let state = use_loader(
        move || request.get(),
        move |(key, before, limit)| async move { api::history(&key, before, limit).await },
    );
    state
        .after_edits()
        .reload_on(move || context.selected.read().last_change);
    let first = Memo::new(move |_| state.get().map(Arc::unwrap_or_clone));
    let search = BackupSearch::follow(first, limit);
    let history = Memo::new(move |_| {
        let mut history = first.get().unwrap_or_default();
        if let Some(older) = search.found.get().filter(|older| older.key == history.key) {
            history.append(older);
        }
        history
    });

    let key = Memo::new(move |_| history.with(|history| history.key.bytes()));
    let expanded = expand_newest(history, key);
    let versions = move || history.with(with_previous);
    let show_older = move |_| {
        if limit.get_untracked() < LIMITS[1] {
            return limit.set(LIMITS[1]);
        }
        // The pages overlap, because a change is described by the one before it.
        page.set(history.with_untracked(|history| {
            let oldest = history.versions.last()?.revision;
            Some((
                history.key.bytes(),
                oldest + i64::from(history.versions.len() > 1),
            ))
        }));
    };
    let is_older_page = Memo::new(move |_| request.with(|(_, before, _)| before.is_some()));
    let footer = move || match state.status.failure.get() {
        _ if first.read().is_some() => history.with(|history| {
            let is_full = history.is_truncated || search.is_full(history, limit.get());
            if is_full {
                view! { <button on:click=show_older>"Show older changes"</button> }.into_any()
            } else {
                search.view(history)
            }
        }),
        Some(failure) => view! { <ErrorView failure reload=state.status.reload/> }.into_any(),
        None => view! { <Skeleton lines=3/> }.into_any(),
    };
    let gaps = move || {
        let gaps = history.with(|history| history.past.gaps.clone());
        let notes = gaps.into_iter().map(|gap| {
            view! { <p class="muted small">{gap.describe(time_zone::moment)}</p> }
        });
        notes.collect_view()
    };

    view! {
        <section class="history" aria-label="History">
            <Show when=move || is_older_page.get()>
                <footer><button on:click=move |_| page.set(None)>"Show latest changes"</button></footer>
            </Show>
            <ol>
                <For each=versions key=move |(version, older)| (key.get_untracked(), version.revision, older.is_some()) let:pair>
                    <Change version=pair.0 previous=pair.1 history is_older_page expanded/>
                </For>
            </ol>
            <footer>{gaps}{footer}</footer>
        </section>
    }
}

/// Returns the revision of the expanded change. The newest one starts so, and stays so when another one arrives, so that it can
/// be read.
fn expand_newest(history: Memo<KeyHistory>, key: Memo<Vec<u8>>) -> RwSignal<Option<i64>> {
    let expanded = RwSignal::new(None);
    let is_empty = Memo::new(move |_| history.with(|history| history.versions.is_empty()));
    let newest = |history: &KeyHistory| history.versions.first().map(|version| version.revision);

    Effect::new(move || {
        key.with(|_| ());
        is_empty.with(|_| ());
        expanded.set(history.with_untracked(newest));
    });
    expanded
}

/// Returns each change with the one before it.
fn with_previous(history: &KeyHistory) -> Vec<(KeyVersion, Option<KeyVersion>)> {
    let older = history.versions.iter().skip(1).cloned().map(Some);
    let versions = history.versions.iter().cloned();
    versions.zip(older.chain([None])).collect()
}

#[component]
fn Change(
    version: KeyVersion,
    previous: Option<KeyVersion>,
    history: Memo<KeyHistory>,
    is_older_page: Memo<bool>,
    expanded: RwSignal<Option<i64>>,
) -> impl IntoView {
    let revision = version.revision;
    let is_expanded = Memo::new(move |_| expanded.get() == Some(revision));
    let toggle = move |_| expanded.set((!is_expanded.get_untracked()).then_some(revision));

    let (kind, text) = match put(&version) {
        Some(row) if row.version == 1 => ("put", "created".to_owned()),
        Some(row) => (
            "put",
            version
                .difference
                .clone()
                .filter(|_| row.decoded.is_none())
                .unwrap_or_else(|| preview(row)),
        ),
        None => ("delete", "deleted".to_owned()),
    };
    let earlier = previous.as_ref().map(|previous| previous.revision);
    let (is_put, replaced) = (
        kind == "put",
        previous
            .filter(|previous| put(previous).is_some())
            .map(|previous| previous.revision),
    );

    view! {
        <li data-kind=kind>
            <button class="row" aria-expanded=move || is_expanded.get().to_string() on:click=toggle>
                {version.unix_ms.map(|unix_ms| view! { <Timestamp unix_ms/> })}
                {author_badge(&version.author)}
                <span class="preview">{text}</span>
                <span class="muted">"rev "{format::signed(revision)}</span>
            </button>
            <Show when=move || is_expanded.get()><Details revision is_put previous=earlier replaced history is_older_page/></Show>
        </li>
    }
}

/// The diff of a change, and what can be done with it. `previous` is the revision of the change before it, and `replaced`
/// is the same if that was a put.
#[component]
fn Details(
    revision: i64,
    is_put: bool,
    previous: Option<i64>,
    replaced: Option<i64>,
    history: Memo<KeyHistory>,
    is_older_page: Memo<bool>,
) -> impl IntoView {
    let context: KeysContext = expect_context();
    let (key, compacted) =
        history.with_untracked(|history| (history.key.bytes(), history.compact_revision));
    let can_write = use_auth().can_write(&key);
    let is_newest = Memo::new(move |_| {
        history.with(|history| {
            history
                .versions
                .first()
                .is_some_and(|newest| newest.revision == revision)
        })
    });

    // The version that was current at the compaction is still in the store, at that revision. Older ones are in the backups.
    let readable = move |revision: i64| {
        let newer = history.with_untracked(|history| {
            let mut revisions = history.versions.iter().map(|version| version.revision);
            revisions.rfind(|newer| *newer > revision)
        });
        let is_in_store = newer.map_or(!is_older_page.get_untracked(), |newer| newer > compacted);
        Some(revision.max(if is_in_store { compacted } else { 0 }))
    };

    let shown = readable(revision);
    let params = Memo::new(move |_| ((key.clone(), shown), context.is_revealed()));
    let earlier = (revision > compacted).then_some(revision - 1).or(previous);
    let diff = match earlier {
        Some(revision) => view! { <DiffBody params revision/> }.into_any(),
        None => {
            view! { <p class="empty-text">"The version before this one has been compacted."</p> }
                .into_any()
        }
    };

    let link = move |label: &'static str, at: Option<i64>, compared: Option<i64>, edit: bool| {
        let href = move || {
            context.url.with(|url| {
                KeysUrl {
                    history: false,
                    at,
                    compared,
                    edit,
                    ..url.clone()
                }
                .href()
            })
        };
        view! { <a class="button" href=href data-noscroll="">{label}</a> }
    };
    let actions = move || {
        let mut links = Vec::new();
        if is_newest.get() && !is_older_page.get() {
            links.extend(
                replaced
                    .filter(|_| can_write)
                    .map(|replaced| link("Roll back this change", readable(replaced), None, true)),
            );
        } else if is_put {
            links.push(link("View", readable(revision), None, false));
            links.push(link("Compare with latest", None, readable(revision), false));
            links.extend(
                can_write
                    .then(|| link("Roll back to this version", readable(revision), None, true)),
            );
        }
        links
    };

    view! { <div class="change">{diff}<div class="actions">{actions}</div></div> }
}

fn put(version: &KeyVersion) -> Option<&KeySummary> {
    match &version.change {
        ChangeKind::Put { summary } => Some(summary),
        ChangeKind::Delete => None,
    }
}
