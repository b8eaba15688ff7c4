//! The past of the listing: the "View as of" dialog, the banners of a past revision and of a backup, and a key in a backup.

use kvorum_admin_api::backups::OpenBackupRequest;
use kvorum_admin_api::format;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{Form, FormOutcome, FormValues};
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::rows::preview;
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::past::{Past, locate, parse_point, point_fields};
use super::plan::{PlanDialog, Rollback};
use super::{KeysContext, requests};
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Icon, Timestamp};
use crate::live_context::use_live;
use crate::loader::use_loader;

/// Returns the oldest readable and the latest revision of the store, once they are known.
pub(super) fn use_revision_range() -> Memo<Option<(i64, i64)>> {
    let live = use_live().live;
    Memo::new(move |_| {
        live.with(|live| {
            let store = &live.overview.as_ref()?.now.store;
            Some((store.compact_revision.max(1), store.revision))
        })
    })
}

/// Button that opens the dialog for choosing a revision or a time.
#[component]
pub(super) fn ViewAsOfButton() -> impl IntoView {
    let context: KeysContext = expect_context();
    let confirm: ConfirmContext = expect_context();
    let range = use_revision_range();
    let navigate = StoredValue::new_local(use_navigate());
    let is_root = use_auth().is_root();
    let submit = move |values: FormValues| async move {
        let past = locate(
            parse_point(&values)?,
            is_root.try_get_untracked() == Some(true),
        )
        .await?;

        let pinned = |url: &KeysUrl| match past {
            Past::History(revision) => KeysUrl {
                revision: Some(revision),
                edit: false,
                ..url.latest_version()
            },
            Past::Backup(point) => in_backup(url, point),
        };
        if let Some(url) = context.url.try_with_untracked(pinned) {
            navigate.with_value(|navigate| navigate(&url.href(), NavigateOptions::default()));
        }
        Ok::<_, ApiError>(FormOutcome::Close)
    };

    let open = move |_| {
        let fields = point_fields(range.get_untracked(), is_root.get_untracked());
        let form = Form::new("View as of", "View", fields, submit);
        confirm.open(form.text("Browse the keys as they were earlier. Nothing is changed."));
    };
    view! { <button on:click=open>"View as of…"</button> }.into_any()
}

/// Returns the same folder at a point of the backups.
fn in_backup(url: &KeysUrl, point: OpenBackupRequest) -> KeysUrl {
    KeysUrl {
        prefix: url.prefix.clone(),
        backup: Some(point),
        ..KeysUrl::default()
    }
}

/// Button that previews the rollback of the folder to what the page shows.
#[component]
fn RollBackButton() -> impl IntoView {
    let url = expect_context::<KeysContext>().url;
    let dialog: PlanDialog = expect_context();
    let auth = use_auth();

    let open = move |_| {
        let url = url.get_untracked();
        if let Some(past) = url
            .backup
            .map(Past::Backup)
            .or(url.revision.map(Past::History))
        {
            dialog.roll_back(Rollback::of_folder(url.prefix, past));
        }
    };
    view! {
        <Show when=move || url.with(|url| auth.can_change_folder(&url.prefix))>
            <button on:click=open>"Roll back to this…"</button>
        </Show>
    }
    .into_any()
}

/// Banner shown while the page lists a backup.
fn backup_banner(context: KeysContext, point: OpenBackupRequest) -> AnyView {
    let text = move || match context.listing.get() {
        _ if context.listing.status.is_loading.get() => "Opening the backup…".to_owned(),
        Some(page) => format!(
            "Viewing the backups as of revision {}.",
            format::signed(page.revision)
        ),
        None => "Failed to open the backup.".to_owned(),
    };
    let deleted = move || {
        let revision = context.before_deletion.get()?;
        let point = OpenBackupRequest {
            unix_ms: None,
            revision: Some(revision),
            timeline: point.timeline.clone(),
        };
        let href = context.url.with(|url| in_backup(url, point).href());
        let title = format!(
            "Keys under this prefix were deleted after revision {}",
            format::signed(revision)
        );
        Some(view! { <a href=href class="button" title=title>"Show before deletion"</a> })
    };

    view! {
        <p class="banner past" role="status">
            <span>{text}</span>
            {deleted}
            <RollBackButton/>
            <a href=move || context.url.with(|url| url.latest().closed().href()) class="button">"Go to latest"</a>
        </p>
    }
    .into_any()
}

/// Side panel for a key in a backup. The preview of its restore compares it with the current value.
#[component]
pub(super) fn BackupKeyPanel() -> impl IntoView {
    let context: KeysContext = expect_context();
    let dialog: PlanDialog = expect_context();
    let key = move || context.url.with(|url| url.key.clone().unwrap_or_default());
    let close = move || context.url.with(|url| url.closed().href());

    let value = move || {
        let listing = context.listing.get()?;
        listing
            .keys
            .iter()
            .find(|row| row.key.bytes() == key())
            .map(preview)
    };
    let restore = move |_| {
        if let Some(point) = context.url.get_untracked().backup {
            dialog.roll_back(Rollback {
                is_prefix: false,
                ..Rollback::of_folder(untrack(key), Past::Backup(point))
            });
        }
    };

    view! {
        <article class="card panel" aria-labelledby="key-name">
            <header>
                <h2 id="key-name" class="key">{move || bytes::escaped(&key())}</h2>
                <span class="spacer"></span>
                <button on:click=restore>"Compare and roll back…"</button>
                <a href=close class="ghost square" aria-label="Close" title="Close (Esc)"><Icon shape=IconName::Close/></a>
            </header>
            <section class="value" aria-label="Start of the value"><pre>{value}</pre></section>
        </article>
    }
    .into_any()
}

/// Banner shown while the page is pinned to a revision.
#[component]
pub(super) fn PastBanner() -> impl IntoView {
    let context: KeysContext = expect_context();
    let range = use_revision_range();
    // The revision, and the oldest readable one if it has been compacted and the backups have not supplied it.
    let state = Memo::new(move |_| {
        let (revision, (oldest, latest)) = context.url.with(|url| url.revision).zip(range.get())?;
        let has_failed = context.listing.status.failure.read().is_some();
        let is_gone = revision < oldest && has_failed;
        (revision <= latest).then_some((revision, is_gone.then_some(oldest)))
    });

    let href = move |revision| {
        context.url.with(|url| {
            KeysUrl {
                revision,
                ..url.latest()
            }
            .href()
        })
    };
    let backup = Memo::new(move |_| context.url.with(|url| url.backup.clone()));

    move || {
        if let Some(point) = backup.get() {
            return Some(backup_banner(context, point));
        }

        let (revision, oldest) = state.get()?;
        let content = match oldest {
            Some(oldest) => view! {
                <span>
                    "Revision "<b>{format::signed(revision)}</b>" has been compacted. The oldest available revision is "
                    <b>{format::signed(oldest)}</b>"."
                </span>
                <a href=move || href(Some(oldest)) class="button">"View oldest"</a>
            }
            .into_any(),
            None => view! {
                <span>
                    "Viewing keys as of revision "<b>{format::signed(revision)}</b><WriteTime revision/>
                    ". Later changes are not shown."
                </span>
                <RollBackButton/>
                <a href=move || href(None) class="button">"Go to latest"</a>
            }
            .into_any(),
        };
        Some(view! { <p class="banner past" role="status">{content}</p> }.into_any())
    }
}

/// Time of a revision. Empty if it is unknown.
#[component]
fn WriteTime(revision: i64) -> impl IntoView {
    let found = use_loader(move || revision, requests::revision);

    move || {
        let unix_s = found.get()?.unix_s?;
        Some(view! { ", written at "<Timestamp unix_ms=unix_s * 1000/> })
    }
}
