//! Browser for the keys at one point of the backups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_admin_api::backups::{
    BackupEntry, BackupListing, OpenBackupRequest, RestoreKeysRequest,
};
use kvorum_admin_api::{ByteString, ErrorCode, format};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::restore::RestoreDialog;
use super::status::local_time;
use super::url::{BrowseUrl, Point};
use crate::api::{self, ApiError};
use crate::async_value::use_async_value;
use crate::components::{Breadcrumbs, ErrorView, Field, Skeleton};
use crate::keys_url::ancestors;
use crate::text::bytes;

#[derive(Clone, PartialEq)]
enum ViewState {
    /// This many bytes have been read.
    Opening(u64),
    /// ID of the view, and its revision.
    Open(String, i64),
    Failed(ApiError),
}

pub(super) fn browser(url: Memo<BrowseUrl>) -> AnyView {
    let point = Memo::new(move |_| url.with(|url| (url.timeline.clone(), url.point)));
    let reopen = RwSignal::new(0);
    let state = RwSignal::new(ViewState::Opening(0));

    Effect::new(move || {
        reopen.track();
        let (timeline, point) = point.get();
        let mut request = OpenBackupRequest {
            timeline,
            ..OpenBackupRequest::default()
        };
        match point {
            Point::Latest => {}
            Point::Revision(revision) => request.revision = Some(revision),
            Point::Time(unix_ms) => request.unix_ms = Some(unix_ms),
        }

        let is_obsolete = Arc::new(AtomicBool::new(false));
        state.set(ViewState::Opening(0));
        spawn_local(hold_view(request, state, Arc::clone(&is_obsolete)));
        on_cleanup(move || is_obsolete.store(true, Ordering::Relaxed));
    });

    let restore = RestoreDialog::new();
    let content = move || {
        match state.get() {
        ViewState::Opening(bytes) => view! {
            <section class="card">
                <p class="muted backup-progress" role="status">{format!("Opening the backup… {} read", format::bytes(bytes))}</p>
                <Skeleton lines=4/>
            </section>
        }
        .into_any(),
        ViewState::Open(view, revision) => untrack(|| listing(view, revision, url, reopen, restore)),
        ViewState::Failed(failure) => view! { <ErrorView failure refresh=reopen latest=""/> }.into_any(),
    }
    };

    view! { {point_form(url)} {content} {restore.view()} }.into_any()
}

/// Opens a backup, and closes it once it is obsolete.
async fn hold_view(
    request: OpenBackupRequest,
    state: RwSignal<ViewState>,
    is_obsolete: Arc<AtomicBool>,
) {
    let is_needed = || !is_obsolete.load(Ordering::Relaxed);
    let publish = |new| is_needed().then(|| state.try_set(new));
    let opened = match api::backups::open(&request).await {
        Ok(opened) => opened,
        Err(failure) => return drop(publish(ViewState::Failed(failure))),
    };

    let mut is_opening = true;
    while is_needed() {
        if is_opening {
            let new = match api::backups::view_status(&opened.view).await {
                Ok(status) => match (status.revision, status.error) {
                    (Some(revision), _) => ViewState::Open(opened.view.clone(), revision),
                    (None, None) => ViewState::Opening(status.read_bytes),
                    (None, Some(error)) => ViewState::Failed(ApiError {
                        code: Some(ErrorCode::Unprocessable),
                        ..ApiError::invalid_input(&format!("failed to open the backup: {error}"))
                    }),
                },
                Err(failure) => ViewState::Failed(failure),
            };
            is_opening = matches!(new, ViewState::Opening(_));
            publish(new);
        }
        api::backups::next_poll().await;
    }

    // The member also closes it once it is idle.
    let _ = api::backups::close(&opened).await;
}

/// Renders the form that selects the point in the backups and the prefix.
fn point_form(url: Memo<BrowseUrl>) -> AnyView {
    let [time, revision, prefix] = [(); 3].map(|()| RwSignal::new(String::new()));
    Effect::new(move || {
        let url = url.get();
        let (new_time, new_revision) = match url.point {
            Point::Latest => Default::default(),
            Point::Revision(revision) => (String::new(), revision.to_string()),
            Point::Time(unix_ms) => {
                let (day, time) = local_time(unix_ms);
                (format!("{day}T{time}"), String::new())
            }
        };
        time.set(new_time);
        revision.set(new_revision);
        prefix.set(String::from_utf8_lossy(&url.prefix).into_owned());
    });

    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let unix_ms = js_sys::Date::parse(&time.get_untracked());
        let point = match revision.get_untracked().trim().parse() {
            Ok(revision) => Point::Revision(revision),
            // The whole second is included.
            _ if unix_ms.is_finite() => Point::Time(unix_ms as i64 + 999),
            _ => Point::Latest,
        };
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
                <label for="backup-time">"Time (local)"</label>
                <input id="backup-time" type="datetime-local" step="1" prop:value=time on:change=replace(time, revision)/>
            </div>
            <div class="field">
                <label for="backup-revision">"Or revision"</label>
                <input id="backup-revision" type="number" min="1" placeholder="latest" prop:value=revision on:input=replace(revision, time)/>
            </div>
            <Field id="backup-prefix" label="Prefix" value=prefix autocomplete="off" optional=true/>
            <button type="submit">"Show keys"</button>
        </form>
    }
    .into_any()
}

/// What the rows of a listing have in common.
#[derive(Clone, Copy)]
struct Listed {
    view: StoredValue<String>,
    revision: i64,
    restore: RestoreDialog,
}

impl Listed {
    fn restore_button(self, label: &'static str, key: &[u8], is_prefix: bool) -> AnyView {
        let name = (label == "Restore").then(|| format!("Restore: {}", bytes::escaped(key)));
        let key = ByteString::new(key);
        let open = move |_| {
            let request = RestoreKeysRequest {
                view: self.view.get_value(),
                key: key.clone(),
                is_prefix,
                overwrite: false,
                expected_revision: 0,
            };
            self.restore.open(request, self.revision);
        };
        view! { <button class:primary=name.is_none() aria-label=name on:click=open>{label}</button> }.into_any()
    }
}

fn listing(
    view: String,
    revision: i64,
    url: Memo<BrowseUrl>,
    reopen: RwSignal<u32>,
    restore: RestoreDialog,
) -> AnyView {
    let listed = Listed {
        view: StoredValue::new(view),
        revision,
        restore,
    };
    let page = use_async_value(url, RwSignal::new(0), move |url: BrowseUrl| {
        // The request is deferred, so a change of the point may have disposed of this listing.
        let view = listed.view.try_get_value();
        async move {
            let view = view.ok_or_else(|| ApiError::invalid_input("the backup has been closed"))?;

            Ok((
                api::backups::keys(&view, &url.prefix, &url.cursor).await?,
                url,
            ))
        }
    });

    let links = Memo::new(move |_| {
        let url = url.get();
        let folders = [("All keys".to_owned(), Vec::new())]
            .into_iter()
            .chain(ancestors(&url.prefix));
        folders
            .map(|(name, prefix)| (name, url.folder(url.point, &prefix)))
            .collect()
    });
    let restore_all = move || {
        let (listing, url) = page.with(|page| page.value.clone())?;
        let label = if url.prefix.is_empty() {
            "Restore all keys"
        } else {
            "Restore prefix"
        };
        let has_keys =
            listing.next_cursor.is_some() || listing.entries.iter().any(|entry| entry.keys > 0);
        has_keys.then(|| listed.restore_button(label, &url.prefix, true))
    };
    let body = move || match page.with(|page| (page.value.clone(), page.failure.clone())) {
        (Some((listing, url)), _) => table(listing, &url, listed),
        (_, Some(failure)) => view! { <ErrorView failure refresh=reopen latest=""/> }.into_any(),
        _ => view! { <Skeleton lines=4/> }.into_any(),
    };

    view! {
        <section class="card table-card">
            <header><h2>{format!("Keys at revision {}", format::signed(revision))}</h2>{restore_all}</header>
            <Breadcrumbs links/>
            {body}
        </section>
    }
    .into_any()
}

fn table(listing: BackupListing, url: &BrowseUrl, listed: Listed) -> AnyView {
    let deleted = listing.before_deletion.map(|revision| {
        view! {
            <p class="inline-notice">
                <span>{format!("Keys under this prefix were deleted after revision {}.", format::signed(revision))}</span>
                <a class="button" href=url.folder(Point::Revision(revision), &url.prefix)>"Show before deletion"</a>
            </p>
        }
    });
    if listing.entries.is_empty() {
        return view! { <p class="muted">"No keys with this prefix at this point. Try an earlier time."</p> }.into_any();
    }

    let next = listing.next_cursor.map(|cursor| {
        let href = BrowseUrl {
            cursor,
            ..url.clone()
        }
        .href();
        view! { <div class="pager"><a class="button" href=href>"Next page"</a></div> }
    });
    let rows = listing.entries.iter().map(|entry| row(entry, url, listed));
    view! {
        {deleted}
        <div class="scroll" tabindex="0" role="region" aria-label="Keys in the backup">
            <table class="table stacked">
                <thead>
                    <tr>
                        <th scope="col">"Key"</th>
                        <th scope="col">"Contents"</th>
                        <th scope="col">"Size"</th>
                        <th scope="col"><span class="sr-only">"Actions"</span></th>
                    </tr>
                </thead>
                <tbody>{rows.collect_view()}</tbody>
            </table>
        </div>
        {next}
    }
    .into_any()
}

fn row(entry: &BackupEntry, url: &BrowseUrl, listed: Listed) -> AnyView {
    let key = entry.key.bytes();
    let folder = url
        .prefix
        .iter()
        .rposition(|byte| *byte == b'/')
        .map_or(0, |at| at + 1);
    let name = bytes::escaped(
        key.get(folder..)
            .filter(|name| !name.is_empty())
            .unwrap_or(&key),
    );
    let name = if entry.is_folder {
        view! { <a href=url.folder(url.point, &key)><code>{name}</code></a> }.into_any()
    } else {
        view! { <code>{name}</code> }.into_any()
    };

    let keys = format::plural(entry.keys, "key", "keys");
    let note = match (entry.is_folder, entry.deleted_keys, &entry.value) {
        (true, 0, _) => keys,
        (true, deleted, _) => format!("{keys}, {} deleted", format::count(deleted)),
        (false, 0, None) => "Masked".to_owned(),
        (false, 0, Some(_)) => String::new(),
        (false, ..) => "Deleted".to_owned(),
    };
    let value = entry.value.as_deref().map(bytes::one_line);
    let exists = entry.keys > 0;

    view! {
        <tr>
            <td class="wrap">{name}</td>
            <td class="backup-value muted">{note}{value.map(|value| view! { <code>{value}</code> })}</td>
            <td class="backup-size">{exists.then(|| format::bytes(entry.bytes))}</td>
            <td class="number">{exists.then(|| listed.restore_button("Restore", &key, entry.is_folder))}</td>
        </tr>
    }
    .into_any()
}
