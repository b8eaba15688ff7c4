//! Changes page: who changed what under a folder, with the diffs of one entry, and the way to roll it back.

mod delivery;
mod entry;
mod list;
mod toolbar;

use kvorum_admin_api::backups::OpenBackupRequest;
use kvorum_admin_api::changes::{ChangeDetail, ChangeList};
use kvorum_admin_api::queries::ChangeQuery;
use kvorum_admin_api::{ErrorCode, base64, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::async_value::AsyncValue;
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::components::dialogs::confirm::form::{Form, FormOutcome, FormValues};
use kvorum_ui_logic::pages::keys::follow::Freshness;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::access::{NotReadable, PartialNotice};
use super::follow::{Watched, follow_changes};
use super::past::{fetch_past_sources, locate, parse_point, point_fields};
use super::plan::{PlanDialog, Rollback};
use super::requests;
use super::revision::use_revision_range;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, ErrorView, FormError, PageHeader, Skeleton,
};
use crate::query::use_query;
use crate::{api, time_zone};
use entry::EntryPanel;
use list::Entries;
use toolbar::Toolbar;

/// Shortest time between two updates of the list.
const LIVE_INTERVAL_MS: u64 = 1500;
/// Number of keys up to which the diffs of the selected entry are updated while it grows.
const FOLLOWED_KEYS_MAX: u64 = 50;

/// A URL, and the last revision that its selected entry had at first.
type Choice = (ChangesUrl, Option<i64>);

/// The loaded entries.
#[derive(Clone, Copy)]
struct Pages {
    /// The URL without a selection.
    filter: Memo<ChangesUrl>,
    first: RwSignal<AsyncValue<(ChangesUrl, ChangeList)>>,
    /// The first page with the older ones. While there are some, the list does not follow the store.
    extended: RwSignal<Option<ChangeList>>,
    /// All entries for the current filter; `None` until they are loaded.
    list: Memo<Option<ChangeList>>,
    reload: RwSignal<u32>,
    freshness: Memo<Freshness>,
    failure: RwSignal<Option<ApiError>>,
}

impl Pages {
    /// Loads the first page, again when it changes, and after `refresh`.
    fn load(url: Memo<ChangesUrl>, refresh: RwSignal<u32>) -> Self {
        let filter = Memo::new(move |_| url.with(|url| url.select(None)));
        let reload = RwSignal::new(0);
        let first = use_async_value(filter, reload, move |filter| async move {
            let page = requests::changes(&filter, None).await?;
            Ok((filter, page))
        });

        let extended = RwSignal::new(None);
        Effect::new(move |refreshes: Option<u32>| {
            filter.track();
            extended.set(None);
            if refreshes.is_some_and(|refreshes| refreshes != refresh.get()) {
                reload.update(|count| *count += 1);
            }
            refresh.get()
        });
        let list = Memo::new(move |_| {
            let (requested, page) = first.with(|first| first.value.clone())?;
            (requested == filter.get()).then(|| extended.get().unwrap_or(page))
        });

        let watched = Memo::new(move |_| {
            let is_idle = extended.with(Option::is_none) && !first.with(|first| first.loading);
            is_idle.then(|| Watched {
                prefix: filter.get().prefix,
                is_shallow: false,
                revision: list.with(|list| list.as_ref().map(|list| list.revision)),
            })
        });

        Self {
            filter,
            first,
            extended,
            list,
            reload,
            freshness: follow_changes(watched, reload, LIVE_INTERVAL_MS),
            failure: RwSignal::new(None),
        }
    }

    fn load_older(self) {
        let (filter, Some(mut list)) = (self.filter.get_untracked(), self.list.get_untracked())
        else {
            return;
        };
        spawn_local(async move {
            let page = requests::changes(&filter, list.next).await;
            if self.filter.try_get_untracked() != Some(filter) {
                return;
            }

            self.failure.set(page.as_ref().err().cloned());
            if let Ok(page) = page {
                list.append(page);
                self.extended.set(Some(list));
            }
        });
    }
}

#[component]
pub(crate) fn ChangesPage() -> impl IntoView {
    let query = use_query();
    let url = Memo::new(move |_| query.with(ChangesUrl::parse));
    let refresh = RwSignal::new(0);
    let confirm = ConfirmContext::provide();
    let dialog = PlanDialog::provide(refresh);

    let pages = Pages::load(url, refresh);
    let list = Memo::new(move |_| pages.list.get().unwrap_or_default());
    let retry = RwSignal::new(0);
    let (selected, detail) = use_selection(url, pages, retry);
    open_requested_rollback(url, dialog, pages.failure);

    let state = Memo::new(move |_| {
        let failure = pages.first.with(|first| first.failure.clone());
        let is_readable = failure
            .as_ref()
            .is_none_or(|failure| failure.code != Some(ErrorCode::Forbidden));
        (is_readable, pages.list.with(Option::is_some), failure)
    });
    let is_empty = move || list.with(|list| list.entries.is_empty());
    let entries = move || {
        match state.get() {
        (false, ..) => view! { <NotReadable all="/keys/changes"/> }.into_any(),
        (_, true, _) => view! {
            <div class="card entries">
                <div>
                    <Entries url list selected/>
                    <Show when=is_empty><p class="empty-text">"No changes found."</p></Show>
                    <Show when=move || list.with(|list| list.next.is_some())>
                        <button class="text-button" on:click=move |_| pages.load_older()>"Show older changes"</button>
                    </Show>
                </div>
                <Footer url list/>
            </div>
        }
        .into_any(),
        (_, _, Some(failure)) => view! { <ErrorView failure refresh=pages.reload latest=""/> }.into_any(),
        _ => view! { <div class="card"><Skeleton lines=8/></div> }.into_any(),
    }
    };

    let is_paused = Signal::derive(move || pages.extended.with(Option::is_some));
    view! {
        <div class="page changes" class:selected=move || url.with(|url| url.entry.is_some())>
            <PageHeader/>
            <Toolbar url list is_paused resume=refresh freshness=pages.freshness/>
            <PartialNotice prefix=Signal::derive(move || url.get().prefix)/>
            <FormError failure=pages.failure/>
            <div class="columns">
                <section class="browser" aria-label="Changes">{entries}</section>
                <Show when=move || selected.get().is_some()><EntryPanel url detail refresh=retry/></Show>
            </div>
            <ConfirmDialog confirm refresh=retry/>
            {dialog.view()}
        </div>
    }
    .into_any()
}

/// Returns the last revision of the selected entry, and its diffs.
///
/// Without one in the URL, the newest entry is selected. It stays so when others arrive, so that it can be read.
fn use_selection(
    url: Memo<ChangesUrl>,
    pages: Pages,
    retry: RwSignal<u32>,
) -> (
    Memo<Option<i64>>,
    RwSignal<AsyncValue<Option<ChangeDetail>>>,
) {
    let chosen = Memo::new(move |before: Option<&Choice>| {
        let url = url.get();
        let kept = before
            .filter(|(before, _)| *before == url)
            .and_then(|(_, revision)| *revision);
        let newest = pages
            .list
            .with(|list| Some(list.as_ref()?.entries.first()?.last_revision));
        let revision = url.entry.or(kept).or(newest);
        (url, revision)
    });

    // A deployment that is in progress gets a later last revision with each change.
    let selected = Memo::new(move |before: Option<&(Choice, Option<(i64, i64)>)>| {
        let chosen = chosen.get();
        let known = before
            .filter(|(before, _)| *before == chosen)
            .and_then(|(_, range)| *range);
        let range = pages.list.with(|list| {
            let entry = list.as_ref()?.entries.iter().find(|entry| match known {
                Some((first, _)) => {
                    entry.first_revision == first && entry.key_count() <= FOLLOWED_KEYS_MAX
                }
                None => Some(entry.last_revision) == chosen.1,
            })?;
            Some((entry.first_revision, entry.last_revision))
        });
        (chosen, range.or(known))
    });
    let selected = Memo::new(move |_| {
        selected.with(|((_, chosen), range)| range.map(|(_, last)| last).or(*chosen))
    });

    let request = Memo::new(move |_| (url.with(|url| url.prefix.clone()), selected.get()));
    let detail = use_async_value(request, retry, move |(prefix, revision)| async move {
        let Some(revision) = revision else {
            return Ok(None);
        };

        let query = ChangeQuery {
            prefix: None,
            prefix64: Some(base64::encode_url(&prefix)),
            only_readable: true,
            revision,
            revisions: None,
        };
        api::call(endpoints::GetChange, &query).await.map(Some)
    });
    (selected, detail)
}

/// Opens the preview that a link to undo a deletion has requested, and removes that request from the URL.
fn open_requested_rollback(
    url: Memo<ChangesUrl>,
    dialog: PlanDialog,
    failure: RwSignal<Option<ApiError>>,
) {
    let navigate = use_navigate();
    let is_root = use_auth().is_root();

    Effect::new(move || {
        let url = url.get();
        let Some(revision) = url.roll_back_to else {
            return;
        };
        let options = NavigateOptions {
            replace: true,
            ..NavigateOptions::default()
        };
        navigate(&url.select(None).href(), options);

        let point = OpenBackupRequest {
            revision: Some(revision),
            ..OpenBackupRequest::default()
        };
        let is_root = is_root.get_untracked();
        spawn_local(async move {
            match locate(point, is_root).await {
                Ok(past) => dialog.recreate(Rollback::of_folder(url.prefix, past)),
                Err(error) => drop(failure.try_set(Some(error))),
            }
        });
    });
}

/// Says how far back a rollback can go, and offers one to any time.
#[component]
fn Footer(url: Memo<ChangesUrl>, list: Memo<ChangeList>) -> impl IntoView {
    let (confirm, dialog): (ConfirmContext, PlanDialog) = (expect_context(), expect_context());
    let auth = use_auth();
    let is_root = auth.is_root().get_untracked();
    let sources = use_async_value(Memo::new(|_| ()), RwSignal::new(0), move |()| {
        fetch_past_sources(is_root)
    });

    let history = move || {
        let unix_ms = list.with(|list| list.history_start_unix_ms)?;
        Some(format!(
            "The history begins at {}. ",
            time_zone::short(unix_ms)
        ))
    };
    let backups = move || {
        sources.with(|sources| {
            let ranges = sources.value.as_ref()?.backups.as_ref()?;
            let unix_ms = ranges.iter().map(|range| range.from_unix_ms).min()?;
            Some(format!(
                "The backups go back to {}.",
                time_zone::short(unix_ms.unsigned_abs())
            ))
        })
    };

    let range = use_revision_range();
    let choose =
        move |_| {
            let prefix = url.get_untracked().prefix;
            let submit = move |values: FormValues| {
                let prefix = prefix.clone();
                async move {
                    let past = locate(parse_point(&values)?, is_root).await?;
                    dialog.roll_back(Rollback::of_folder(prefix, past));
                    Ok::<_, ApiError>(FormOutcome::Close)
                }
            };
            let form = Form::new(
                "Roll back",
                "Preview",
                point_fields(range.get_untracked(), false),
                submit,
            );
            confirm.open(form.text(
                "Restore this folder to an earlier state. You will see the differences first.",
            ));
        };

    view! {
        <footer>
            <span class="muted">{history}{backups}</span>
            <Show when=move || url.with(|url| auth.can_change_folder(&url.prefix))>
                <button class="text-button" on:click=choose>"Roll back to a time…"</button>
            </Show>
        </footer>
    }
    .into_any()
}
