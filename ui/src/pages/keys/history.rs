//! Key history: when and by whom the key was changed, newest first. One change is expanded into its diff.

use kvorum_admin_api::{ChangeKind, KeyHistory, KeySummary, KeyVersion, format};
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::rows::preview;
use leptos::prelude::*;

use super::KeysContext;
use super::follow::reload_counter;
use super::version_diff::DiffBody;
use crate::api;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{ErrorView, Skeleton, Timestamp, author_badge};

/// Number of changes that are listed at first, and the most that the server sends.
const LIMITS: [i64; 2] = [50, 500];

#[component]
pub(super) fn HistorySection(params: Memo<(Vec<u8>, Option<i64>)>) -> impl IntoView {
    let context: KeysContext = expect_context();
    let changed = reload_counter(move || {
        (
            context.refresh.get(),
            context.selected.with(|selected| selected.last_change),
        )
    });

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
    let state = use_async_value(request, changed, move |(key, before, limit)| async move {
        api::history(&key, before, limit).await
    });
    let history = Memo::new(move |_| state.with(|state| state.value.clone().unwrap_or_default()));

    // The newest change starts expanded, and stays so when another one arrives, so that it can be read.
    let expanded = RwSignal::new(None);
    let key = Memo::new(move |_| history.with(|history| history.key.bytes()));
    Effect::new(move || {
        key.with(|_| ());
        expanded
            .set(history.with_untracked(|history| {
                history.versions.first().map(|version| version.revision)
            }));
    });

    let versions = move || {
        let history = history.get();
        let older = history
            .versions
            .iter()
            .skip(1)
            .cloned()
            .map(Some)
            .chain([None]);
        history
            .versions
            .iter()
            .cloned()
            .zip(older)
            .collect::<Vec<_>>()
    };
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
    let footer = move || {
        state.with(|state| match (&state.value, &state.failure) {
            (Some(history), _) if history.versions.is_empty() => {
                view! { <p class="muted">"No history is retained for this key."</p> }.into_any()
            }
            (Some(history), _) if !history.is_truncated => compaction_note(history).into_any(),
            (Some(_), _) => {
                view! { <button on:click=show_older>"Show older changes"</button> }.into_any()
            }
            (None, Some(failure)) => {
                view! { <ErrorView failure=failure.clone() refresh=changed latest=String::new()/> }
                    .into_any()
            }
            (None, None) => view! { <Skeleton lines=3/> }.into_any(),
        })
    };

    view! {
        <section class="history" aria-label="History">
            <Show when=move || is_older_page.get()>
                <footer><button on:click=move |_| page.set(None)>"Show latest changes"</button></footer>
            </Show>
            <ol>
                <For each=versions key=move |(version, _)| (key.get_untracked(), version.revision) let:pair>
                    <Change version=pair.0 previous=pair.1 history is_older_page expanded/>
                </For>
            </ol>
            <footer>{footer}</footer>
        </section>
    }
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
            <Show when=move || is_expanded.get()><Details revision is_put replaced history is_older_page/></Show>
        </li>
    }
}

/// The diff of a change, and what can be done with it. `replaced` is the revision of the value before it.
#[component]
fn Details(
    revision: i64,
    is_put: bool,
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

    let params = Memo::new(move |_| ((key.clone(), Some(revision)), context.is_revealed()));
    let diff = if revision > compacted {
        view! { <DiffBody params revision=revision - 1 reload=context.refresh/> }.into_any()
    } else {
        view! { <p class="empty-text">"The version before this one has been compacted."</p> }
            .into_any()
    };

    // The oldest retained version is readable only at or after the compact revision.
    let readable = move |revision: i64| Some(revision.max(compacted));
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

/// Returns a note if compaction may have removed older versions.
fn compaction_note(history: &KeyHistory) -> Option<impl IntoView + use<>> {
    let first = history.versions.last()?;
    let is_complete = matches!(
        &first.change,
        ChangeKind::Put { summary } if summary.version == 1 && summary.create_revision > history.compact_revision
    );
    (history.compact_revision > 0 && !is_complete).then(|| {
        let revision = format::signed(history.compact_revision);
        view! { <p class="muted small">"History before revision "{revision}" has been compacted."</p> }
    })
}
