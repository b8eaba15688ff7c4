//! Keys page: browses folders and keys under a prefix, with a side panel for a key, the editor or bulk actions. Its second
//! tab is `changes`. Every write of many keys, such as a rollback, is previewed by `plan`.

mod access;
mod bulk;
mod changes;
mod code;
mod deletion;
mod draft;
mod editor;
mod editor_store;
mod file_selection;
mod file_upload;
mod follow;
mod history;
mod jump_controls;
mod lease_field;
mod listing;
mod masking;
mod panel;
mod past;
mod plan;
mod prefix_panel;
mod requests;
mod revision;
mod rows;
mod search;
mod toolbar;
mod upload;
mod value;
mod version_diff;
mod watchers;

use kvorum_admin_api::backups::OpenBackupRequest;
use kvorum_admin_api::{ErrorCode, KeyListing};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::follow::Freshness;
use kvorum_ui_logic::pages::keys::listing::from_backup;
use kvorum_ui_logic::pages::keys::selected_key::{Reveal, SelectedKey};
use kvorum_ui_logic::pages::keys::{ListingState, OpenPanel};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::api;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, EmptyView, ErrorView, Menu, PageHeader, Skeleton,
};
use crate::loader::{Loader, use_loader};
use crate::query::use_query;
use crate::shortcuts::{self, EscapeTarget};
use access::{NotReadable, PartialNotice};
use draft::UnsavedEdits;
use editor::KeyEditor;
use file_upload::UploadMenu;
use follow::follow_listing;
use listing::Listing;
use masking::MaskedPrefixesButton;
use panel::KeyPanel;
use plan::{PlanDialog, copy_form};
use prefix_panel::PrefixPanel;
use revision::{BackupKeyPanel, PastBanner, ViewAsOfButton};
use search::SearchResults;
use toolbar::Toolbar;

pub(crate) use changes::ChangesPage;
pub(crate) use follow::{Watched, follow_changes};
pub(crate) use past::fetch_past_sources;
pub(crate) use requests::changes as fetch_changes;

/// State shared by the page's components.
#[derive(Clone, Copy)]
struct KeysContext {
    url: Memo<KeysUrl>,
    listing: Loader<KeyListing>,
    freshness: Memo<Freshness>,
    /// In a backup, the revision before keys under the prefix were deleted.
    before_deletion: RwSignal<Option<i64>>,
    selected: RwSignal<SelectedKey>,
}

impl KeysContext {
    fn reveal(self) -> Reveal {
        self.url
            .with(|url| self.selected.with(|selected| selected.reveal(url)))
    }

    /// Returns `true` if the user has revealed the selected key.
    fn is_revealed(self) -> bool {
        self.reveal() == Reveal::Revealed
    }

    fn set_reveal(self, reveal: Reveal) {
        self.selected.update(|selected| selected.set_reveal(reveal));
    }
}

#[component]
pub(crate) fn KeysPage() -> impl IntoView {
    let query = use_query();
    let url = Memo::new(move |_| query.with(|query| KeysUrl::parse(|name| query.get(name))));

    let auth = use_auth();

    let listed = Memo::new(move |_| url.with(KeysUrl::listing));

    let before_deletion = RwSignal::new(None);
    let listing = use_loader(
        move || listed.get(),
        move |url| async move {
            match &url.backup {
                Some(point) => backup_page(point, &url, before_deletion).await,
                None => api::keys(&url).await,
            }
        },
    )
    .after_edits();

    provide_context(KeysContext {
        url,
        listing,
        freshness: follow_listing(listing, listed, |page| page.revision, 0),
        before_deletion,
        selected: follow_selected_key(url),
    });

    close_on_esc(url);
    start_at_shared_prefix(url, listing);
    if query.with_untracked(|query| query.get("focus").is_some()) {
        request_animation_frame(|| {
            shortcuts::focus_search();
        });
    }

    let searching = Memo::new(move |_| url.with(|url| url.find.is_some()));
    let opened = Memo::new(move |_| url.with(OpenPanel::of));
    let panel = move || match opened.get()? {
        OpenPanel::Editor => Some(view! { <KeyEditor/> }.into_any()),
        OpenPanel::Key => Some(view! { <KeyPanel/> }.into_any()),
        OpenPanel::BackupKey => Some(view! { <BackupKeyPanel/> }.into_any()),
        OpenPanel::Prefix => Some(view! { <PrefixPanel/> }.into_any()),
    };

    let confirm = ConfirmContext::provide();
    let dialog = PlanDialog::provide();

    let new_href = move || url.with(|url| in_store(url).editing().href());
    view! {
        <div class="page keys" class:opened=move || opened.with(Option::is_some)>
            <PageHeader>
                <ViewAsOfButton/>
                {auth.can_write_any().then(|| view! { <UploadMenu/> })}
                <PageMenu/>
                {auth.can_write_any().then(|| view! { <a href=new_href class="button primary">"New key"</a> })}
            </PageHeader>
            <PastBanner/>
            <UnsavedEdits/>
            <Toolbar/>
            <PartialNotice prefix=Signal::derive(move || url.get().prefix)/>
            <div class="columns">
                <section class="browser" aria-label="Key browser">
                    {move || if searching.get() {
                        view! { <SearchResults/> }.into_any()
                    } else {
                        view! { <ListingView/> }.into_any()
                    }}
                </section>
                {panel}
            </div>
            <ConfirmDialog confirm/>
            {dialog.view()}
        </div>
    }
}

/// Returns the listing without a side panel, and in the store rather than in a backup.
fn in_store(url: &KeysUrl) -> KeysUrl {
    KeysUrl {
        backup: None,
        ..url.closed()
    }
}

#[component]
fn PageMenu() -> impl IntoView {
    let url = expect_context::<KeysContext>().url;
    let (confirm, dialog): (ConfirmContext, PlanDialog) = (expect_context(), expect_context());
    let auth = use_auth();

    let bulk_href = move || {
        let bulk = KeysUrl {
            bulk_actions: true,
            ..url.with(in_store)
        };
        bulk.href()
    };
    let can_copy = Memo::new(move |_| {
        let is_source = |url: &KeysUrl| {
            url.is_live() && !url.prefix.is_empty() && auth.readable().has_all_under(&url.prefix)
        };
        url.with(is_source) && auth.can_write_any()
    });
    let can_rename = move || can_copy.get() && url.with(|url| auth.can_change_folder(&url.prefix));
    let copy = move |is_rename| {
        confirm.open(copy_form(
            dialog,
            url.get_untracked().prefix,
            true,
            is_rename,
        ))
    };

    view! {
        <Menu label="More actions">
            <a href=bulk_href>"Bulk actions"</a>
            <Show when=can_rename><button on:click=move |_| copy(true)>"Rename folder…"</button></Show>
            <Show when=move || can_copy.get()><button on:click=move |_| copy(false)>"Duplicate folder…"</button></Show>
            <MaskedPrefixesButton/>
        </Menu>
    }
    .into_any()
}

/// Returns the page that `url` selects in a backup.
async fn backup_page(
    point: &OpenBackupRequest,
    url: &KeysUrl,
    before_deletion: RwSignal<Option<i64>>,
) -> Result<KeyListing, ApiError> {
    let backup = api::backups::open(point).await?;
    let cursor = url.cursor.as_deref().unwrap_or_default();
    let page = api::backups::keys(&backup.view, &url.prefix, cursor).await?;

    let _ = before_deletion.try_set(page.before_deletion);
    Ok(from_backup(&url.prefix, backup.revision, page))
}

/// Returns the state of the selected key, which learns of each of its changes.
fn follow_selected_key(url: Memo<KeysUrl>) -> RwSignal<SelectedKey> {
    let selected = RwSignal::new(SelectedKey::default());
    Effect::new(move || {
        let url = url.get();
        selected.update(|selected| selected.navigate(&url));
    });

    let key = Memo::new(move |_| url.with(|url| url.key.clone().filter(|_| url.backup.is_none())));
    let read_at = use_loader(
        move || key.get(),
        move |key| async move {
            let Some(key) = key else {
                return Ok(0);
            };

            let history = api::history(&key, None, 1).await?;
            let last_change = history.versions.first().map(|version| version.revision);
            let _ = selected.try_update(|selected| {
                selected.history_read(&key, last_change, history.current_revision)
            });
            Ok(history.current_revision)
        },
    )
    .after_edits();

    let watched = Memo::new(move |_| {
        Some(Watched {
            prefix: key.get().filter(|_| !read_at.status.is_loading.get())?,
            is_shallow: true,
            revision: read_at.get().as_deref().copied(),
        })
    });
    follow_changes(watched, read_at.status.reload, 0);
    selected
}

/// Renders the listing according to its `ListingState`.
#[component]
fn ListingView() -> impl IntoView {
    let context: KeysContext = expect_context();
    let status = context.listing.status;
    let state = Memo::new(move |_| {
        let is_first_page = context.url.with(|url| url.cursor.is_none());
        let listed = context.listing.get();
        ListingState::of(listed.as_deref(), is_first_page, status.is_outdated.get())
    });
    move || match state.get() {
        ListingState::Loading => view! { <div class="card"><Skeleton lines=8/></div> }.into_any(),
        ListingState::Empty => view! { <NoKeys/> }.into_any(),
        ListingState::Loaded => view! { <Listing/> }.into_any(),
        ListingState::Failed => {
            let failure = status.failure.get_untracked();
            let latest = context.url.with_untracked(|url| url.latest().href());
            let is_forbidden = |failure: &ApiError| failure.code == Some(ErrorCode::Forbidden);
            match failure {
                Some(failure) if is_forbidden(&failure) => {
                    view! { <NotReadable all="/keys"/> }.into_any()
                }
                failure => failure
                    .map(|failure| view! { <ErrorView failure reload=status.reload latest/> })
                    .into_any(),
            }
        }
    }
}

#[component]
fn NoKeys() -> impl IntoView {
    let context: KeysContext = expect_context();
    let auth = use_auth();

    move || {
        let url = context.url.get();
        let (title, text, key) = match &url.prefix[..] {
            prefix if !auth.readable().has_all_under(prefix) => (
                "No keys found",
                "None of the keys that you may read here exists.".to_owned(),
                [prefix, b"greeting"].concat(),
            ),
            [] => (
                "No keys yet",
                "Create the first one here, or on a member's host:".to_owned(),
                b"/config/greeting".to_vec(),
            ),
            prefix => (
                "No keys found",
                format!("There are no keys with prefix {}.", bytes::escaped(prefix)),
                [prefix, b"greeting"].concat(),
            ),
        };

        let can_create = url.is_live() && auth.can_write(&key);
        let action = can_create.then(|| ("Create a key", url.closed().editing().href()));
        let command = format!("kvorum put {} hello", bytes::shell_key(&key));
        view! { <EmptyView title text action command/> }
    }
}

/// Descends from the first screen while there is only one folder. Later, "All keys" still leads to the top.
fn start_at_shared_prefix(url: Memo<KeysUrl>, listing: Loader<KeyListing>) {
    let navigate = use_navigate();
    // The effect's value is the URL to descend from, or `None` once that has ended.
    Effect::new(move |expected: Option<Option<KeysUrl>>| {
        let expected = expected.unwrap_or_else(|| Some(KeysUrl::default()))?;
        let page = listing.get().filter(|_| !listing.status.is_loading.get());
        let Some(page) = page else {
            return Some(expected);
        };

        let [only] = &page.folders[..] else {
            return None;
        };
        if url.get_untracked() != expected || !page.keys.is_empty() || page.next_cursor.is_some() {
            return None;
        }

        let next = expected.under(&only.prefix.bytes());
        navigate(
            &next.href(),
            NavigateOptions {
                replace: true,
                ..NavigateOptions::default()
            },
        );
        Some(next)
    });
}

/// Closes the side panel on Esc.
fn close_on_esc(url: Memo<KeysUrl>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let closed = url.with(|url| OpenPanel::of(url).map(|_| url.closed().href()));
        dismiss.0.set(closed);
    });
    on_cleanup(move || dismiss.0.set(None));
}
