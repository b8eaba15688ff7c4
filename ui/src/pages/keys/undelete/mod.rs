//! Undelete page. Keys come from the history if it still has them, and from the backups otherwise.

mod browse;
mod restore;

use kvorum_admin_api::{ErrorCode, KeyOutline, ParseTimeError, PrefixDeletion, endpoints, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::bulk::describe_keys;
use kvorum_ui_logic::pages::keys::prefix_panel::describe;
use kvorum_ui_logic::pages::keys::undelete::UndeleteSources;
use kvorum_ui_logic::undelete_url::{Point, UndeleteUrl};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::bulk::{Bulk, BulkView};
use super::requests;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, DataTables, EmptyView, ErrorView, Field, PageHeader, Skeleton,
    TablesFuture,
};
use crate::query::use_query;
use crate::{api, time_zone};

const REFRESH_MS: u32 = 3000;

pub(crate) async fn fetch_undelete_sources(
    with_backups: bool,
) -> Result<UndeleteSources, ApiError> {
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
    Ok(UndeleteSources {
        compact_revision: overview.now.store.compact_revision,
        backups,
    })
}

/// Where the selected keys are read.
#[derive(Clone, PartialEq)]
enum Source {
    History(Box<KeysUrl>, KeyOutline),
    Backups,
    /// Neither has them, for this reason.
    Missing(&'static str),
}

async fn find_source(url: UndeleteUrl, is_root: bool) -> Result<Source, ApiError> {
    let query = match url.point {
        // The same revision of another timeline has other keys.
        _ if url.timeline.is_some() => return Ok(Source::Backups),
        Point::Latest => None,
        Point::Revision(revision) => Some(format!("revision={revision}")),
        Point::Time(unix_ms) => Some(format!("unix_s={}", unix_ms / 1000)),
    };

    let sources = fetch_undelete_sources(is_root).await?;
    let is_compacted =
        matches!(url.point, Point::Revision(revision) if revision < sources.compact_revision);
    if let Some(query) = query.filter(|_| !is_compacted) {
        match requests::revision(&query).await {
            Ok(found) => {
                let keys = KeysUrl {
                    prefix: url.prefix,
                    revision: Some(found.revision),
                    flat: true,
                    ..KeysUrl::default()
                };
                let outline = requests::outline(&keys).await?;
                return Ok(Source::History(Box::new(keys), outline));
            }
            Err(error)
                if matches!(error.code, Some(ErrorCode::Compacted | ErrorCode::NotFound)) => {}
            Err(error) => return Err(error),
        }
    }

    let has_backups = is_root && sources.backups.is_none_or(|ranges| !ranges.is_empty());
    Ok(match url.point {
        _ if has_backups => Source::Backups,
        Point::Latest => Source::Missing("Enter a time or a revision at which the keys existed."),
        _ if is_root => {
            Source::Missing("The history does not have this point, and there are no backups.")
        }
        _ => Source::Missing(
            "The history does not have this point. An administrator may find it in a backup.",
        ),
    })
}

#[component]
pub(crate) fn UndeletePage() -> impl IntoView {
    let query = use_query();
    let url = Memo::new(move |_| {
        // The start page proposes the folder that was open on the Keys page.
        let start = || UndeleteUrl {
            prefix: query.get().get("prefix").unwrap_or_default().into_bytes(),
            ..UndeleteUrl::default()
        };
        query.with(UndeleteUrl::parse).unwrap_or_else(start)
    });
    let is_selected = Memo::new(move |_| query.with(UndeleteUrl::parse).is_some());
    let is_root = use_auth().is_root().get_untracked();
    let confirm = ConfirmContext::provide();
    let refresh = RwSignal::new(0);

    let content = move || {
        if is_selected.get() {
            return untrack(|| selection(url, is_root));
        }

        let params = Memo::new(move |_| is_root.to_string());
        view! { <DataTables params fetch=fetch_deletions refresh_ms=REFRESH_MS refresh confirm/> }
            .into_any()
    };

    view! {
        <div class="page backups">
            <PageHeader help="Choose a deletion, or a time at which the keys existed. They come from the history or the backups."/>
            {point_form(url)}
            {content}
            <ConfirmDialog confirm refresh/>
        </div>
    }
    .into_any()
}

fn fetch_deletions(is_root: String) -> TablesFuture {
    Box::pin(async move {
        let deletions = requests::deletions().await?;
        let is_root = is_root == "true";
        let sources = fetch_undelete_sources(is_root).await?;
        let row = |deletion: &PrefixDeletion| {
            let keys = describe_keys(&deletion.prefix.bytes());
            let (Ok(note) | Err(note)) = sources.find(deletion.revision);
            TableRow {
                id: format!("{} {keys}", deletion.unix_ms),
                cells: vec![
                    Cell::Time(deletion.unix_ms),
                    Cell::text(keys),
                    Cell::text(&deletion.user),
                    Cell::Links(Vec::from_iter(sources.link(deletion)), note.to_owned()),
                ],
                actions: Vec::new(),
            }
        };

        let title = if is_root {
            "Large deletions"
        } else {
            "Your large deletions"
        };
        Ok(vec![DataTable {
            title: title.to_owned(),
            columns: &["Time", "Deleted", "By", "Recovery"],
            rows: deletions.iter().map(row).collect(),
            empty: "None recorded. For a deletion of fewer than 100 keys, enter a time above."
                .to_owned(),
            ..DataTable::default()
        }])
    })
}

/// Shows the selected keys from the source that has them.
fn selection(url: Memo<UndeleteUrl>, is_root: bool) -> AnyView {
    let refresh = RwSignal::new(0);
    let found = use_async_value(url, refresh, move |url| find_source(url, is_root));
    // A memo, so that a backup stays open while its folders are browsed.
    let found =
        Memo::new(move |_| found.with(|found| (found.value.clone(), found.failure.clone())));
    let content = move || match found.get() {
        (_, Some(failure)) => view! { <ErrorView failure refresh latest=""/> }.into_any(),
        (Some(Source::History(keys, outline)), _) => untrack(|| from_history(*keys, &outline)),
        (Some(Source::Backups), _) => untrack(|| browse::browser(url)),
        (Some(Source::Missing(text)), _) => {
            view! { <EmptyView title="No keys to restore" text/> }.into_any()
        }
        (None, None) => view! { <Skeleton lines=4/> }.into_any(),
    };
    content.into_any()
}

fn from_history(keys: KeysUrl, outline: &KeyOutline) -> AnyView {
    let confirm: ConfirmContext = expect_context();
    let bulk = Bulk::new(RwSignal::new(0));
    let href = keys.href();
    let revision = outline.revision;
    let is_empty = outline.lines == 0;
    let restore = move |_| confirm.open(bulk.confirm_restore(keys.prefix.clone(), revision));

    view! {
        <section class="card table-card">
            <header>
                <h2>{format!("Keys at revision {}, from the history", format::signed(revision))}</h2>
                <div class="form-buttons">
                    <a class="button" href=href>"Browse keys"</a>
                    <button class="primary" disabled=is_empty on:click=restore>"Restore prefix"</button>
                </div>
            </header>
            <div class="form">
                <p>{describe(outline)}</p>
                <BulkView bulk/>
            </div>
        </section>
    }
    .into_any()
}

/// Renders the form that selects the point and the prefix.
fn point_form(url: Memo<UndeleteUrl>) -> AnyView {
    let [time, revision, prefix] = [(); 3].map(|()| RwSignal::new(String::new()));
    Effect::new(move || {
        let url = url.get();
        let (new_time, new_revision) = match url.point {
            Point::Latest => Default::default(),
            Point::Revision(revision) => (String::new(), revision.to_string()),
            Point::Time(unix_ms) => (time_zone::moment(unix_ms), String::new()),
        };
        time.set(new_time);
        revision.set(new_revision);
        prefix.set(String::from_utf8_lossy(&url.prefix).into_owned());
    });

    let navigate = use_navigate();
    let is_unclear = RwSignal::new(false);
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let point = match (
            revision.get_untracked().trim().parse(),
            time_zone::parse(&time.get_untracked()),
        ) {
            (Ok(revision), _) => Point::Revision(revision),
            // The whole second is included.
            (Err(_), Ok(time)) => Point::Time(time.unix_ms() + 999),
            // The field contains either a complete time or nothing.
            (Err(_), Err(ParseTimeError::InvalidFormat)) => Point::Latest,
            (Err(_), Err(_)) => return is_unclear.set(true),
        };

        is_unclear.set(false);
        navigate(
            &url.get_untracked()
                .folder(point, prefix.get_untracked().as_bytes()),
            NavigateOptions::default(),
        );
    };

    // A time and a revision exclude each other.
    let replace = |edited: RwSignal<String>, other: RwSignal<String>| {
        move |event: leptos::ev::Event| {
            edited.set(event_target_value(&event));
            other.set(String::new());
        }
    };
    view! {
        <form class="card backup-point" on:submit=submit>
            <div class="field">
                <label for="backup-time">"Time"</label>
                <input id="backup-time" type="datetime-local" step="1" prop:value=time on:change=replace(time, revision)/>
            </div>
            <div class="field">
                <label for="backup-revision">"Or revision"</label>
                <input id="backup-revision" type="number" min="1" placeholder="latest" prop:value=revision on:input=replace(revision, time)/>
            </div>
            <Field id="backup-prefix" label="Prefix" value=prefix autocomplete="off" optional=true/>
            <button type="submit">"Show keys"</button>
            {move || is_unclear.get().then(|| view! { <p class="form-error" role="alert">{time_zone::UNCLEAR_TIME}</p> })}
        </form>
    }
    .into_any()
}
