//! Browser for the keys at one point of the backups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_admin_api::backups::{
    BackupEntry, BackupListing, OpenBackupRequest, RestoreKeysRequest,
};
use kvorum_admin_api::{ByteString, ErrorCode, endpoints, format};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::keys_url::ancestors;
use kvorum_ui_logic::text::bytes;
use kvorum_ui_logic::undelete_url::{Point, UndeleteUrl};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::restore::RestoreDialog;
use crate::api;
use crate::async_value::use_async_value;
use crate::components::{Breadcrumbs, ErrorView, Skeleton};

#[derive(Clone, PartialEq)]
enum ViewState {
    /// This many bytes have been read.
    Opening(u64),
    /// ID of the view, and its revision.
    Open(String, i64),
    Failed(ApiError),
}

pub(super) fn browser(url: Memo<UndeleteUrl>) -> AnyView {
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

    view! { {content} {restore.view()} }.into_any()
}

/// Opens a backup, and closes it once it is obsolete.
async fn hold_view(
    request: OpenBackupRequest,
    state: RwSignal<ViewState>,
    is_obsolete: Arc<AtomicBool>,
) {
    let is_needed = || !is_obsolete.load(Ordering::Relaxed);
    let publish = |new| is_needed().then(|| state.try_set(new));
    let opened = match api::call(endpoints::OpenBackup, &request).await {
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
    let _ = api::call(endpoints::CloseBackup, &opened).await;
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
                revision: None,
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
    url: Memo<UndeleteUrl>,
    reopen: RwSignal<u32>,
    restore: RestoreDialog,
) -> AnyView {
    let listed = Listed {
        view: StoredValue::new(view),
        revision,
        restore,
    };
    let page = use_async_value(url, RwSignal::new(0), move |url: UndeleteUrl| {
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
            <header><h2>{format!("Keys at revision {}, from the backups", format::signed(revision))}</h2>{restore_all}</header>
            <Breadcrumbs links/>
            {body}
        </section>
    }
    .into_any()
}

fn table(listing: BackupListing, url: &UndeleteUrl, listed: Listed) -> AnyView {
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
        let href = UndeleteUrl {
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

fn row(entry: &BackupEntry, url: &UndeleteUrl, listed: Listed) -> AnyView {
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
