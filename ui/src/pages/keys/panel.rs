//! Side panel for the selected key: metadata, value and history.

use std::sync::Arc;

use kvorum_admin_api::kubernetes::ObjectKey;
use kvorum_admin_api::{KUBERNETES_PREFIX, KeyDetail, KeySummary, LeaseId, format};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::kubernetes::is_object;
use kvorum_ui_logic::text::bytes::{self, is_kubernetes_key};
use leptos::prelude::*;

use super::KeysContext;
use super::deletion::delete_keys;
use super::history::HistorySection;
use super::masking::MaskedValue;
use super::plan::{PlanDialog, copy_form};
use super::prefix_panel::describe_undo;
use super::upload::UploadButton;
use super::value::ValueSection;
use super::version_diff::VersionDiff;
use super::watchers::WatchedBy;
use crate::api;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, CopyButton, Icon, Loaded, Menu, RelativeTime, author_badge,
};
use crate::live_context::use_live;
use crate::loader::{Loader, use_loader};

const LEASE_REFRESH_MS: u32 = 2000;

/// The fetched key, or `None` if it does not exist.
type FetchedKey = Loader<Option<KeyDetail>>;

#[component]
pub(super) fn KeyPanel() -> impl IntoView {
    let context: KeysContext = expect_context();
    let url = context.url;
    let params = Memo::new(move |_| {
        url.with(|url| (url.key.clone().unwrap_or_default(), url.key_revision()))
    });
    let request = Memo::new(move |_| (params.get(), context.is_revealed()));
    let selected = context.selected;
    let view = use_loader(
        move || request.get(),
        move |sent| async move {
            let ((key, revision), reveal) = &sent;
            let known_change = selected.try_with_untracked(|selected| selected.last_change);
            let detail = api::key(key, *revision, *reveal).await?;

            // The response for a missing key has no revision.
            let read_at = detail
                .as_ref()
                .map(|detail| detail.revision)
                .or(known_change);
            if let Some(read_at) =
                read_at.filter(|_| request.try_get_untracked().as_ref() == Some(&sent))
            {
                selected.update(|selected| selected.value_read(key, read_at));
            }
            Ok(detail)
        },
    );
    view.after_edits()
        .reload_on(move || selected.read().reloads);

    let name = Memo::new(move |_| params.with(|(key, _)| bytes::escaped(key)));
    let close = move || url.with(|url| url.closed().href());

    let is_history = Memo::new(move |_| url.with(|url| url.history));
    let tab = move |label: &'static str, history: bool| {
        let href = move || {
            url.with(|url| {
                KeysUrl {
                    history,
                    compared: None,
                    ..url.clone()
                }
                .href()
            })
        };
        let current = move || (is_history.get() == history).then_some("true");
        view! { <a href=href prop:replace=true data-noscroll="" aria-current=current>{label}</a> }
    };
    let latest = Signal::derive(move || url.read().latest_version().href());
    let value = move || {
        view! {
            <OldVersion view/>
            <Loaded loader=view lines=6 latest let:detail>{body(Arc::unwrap_or_clone(detail), context)}</Loaded>
            <VersionDiff params=request/>
            {move || view! { <WatchedBy key=params.get().0/> }}
        }
    };

    view! {
        <article class="card panel" aria-labelledby="key-name">
            <header>
                <a href=close class="ghost square back" aria-label="Back to list" data-noscroll="">
                    <Icon shape=IconName::Back/>
                </a>
                <h2 id="key-name" class="key">{name}</h2>
                <CopyButton text=name subject="key"/>
                <span class="spacer"></span>
                <Actions view/>
                <a href=close class="ghost square" aria-label="Close" title="Close (Esc)" data-noscroll="">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            <nav class="tabs" aria-label="Key">{tab("Value", false)}{tab("History", true)}</nav>
            {move || if is_history.get() { view! { <HistorySection params/> }.into_any() } else { value().into_any() }}
        </article>
    }
}

/// Edit and Delete buttons, shown for the latest version to users who may write the key. Only kubectl edits an object.
#[component]
fn Actions(view: FetchedKey) -> impl IntoView {
    let context: KeysContext = expect_context();
    let confirm: ConfirmContext = expect_context();
    let auth = use_auth();
    let latest = Memo::new(move |_| {
        let is_old = context.url.with(|url| url.key_revision().is_some());
        let row = select(view, |detail| detail.summary.clone());
        row.filter(|row| !is_old && auth.can_write(&row.key.bytes()))
    });

    let is_complete = Memo::new(move |_| has_full_value(view));
    let is_editable = Memo::new(move |_| select(view, is_object) != Some(true));
    let edit = move || {
        let href = || context.url.with(|url| url.editing().href());
        (is_complete.get() && is_editable.get())
            .then(|| view! { <a href=href() class="button" data-noscroll="">"Edit"</a> })
    };

    let live = use_live().live;
    let delete = move |_| {
        if let Some(row) = latest.get_untracked() {
            confirm.open(confirm_delete(&row, live.with_untracked(describe_undo)));
        }
    };

    let dialog: PlanDialog = expect_context();
    let copy = move |is_rename| {
        if let Some(row) = latest.get_untracked() {
            confirm.open(copy_form(dialog, row.key.bytes(), false, is_rename));
        }
    };

    let deleted_namespace = Memo::new(move |_| {
        let is_missing = view.get().is_some_and(|detail| detail.is_none());
        let key = context
            .url
            .with(|url| url.key.clone().filter(|_| url.key_revision().is_none()))?;
        let name = ObjectKey::namespace_at(&key)
            .filter(|_| is_missing && auth.can_change_folder(KUBERNETES_PREFIX));
        name.map(str::to_owned)
    });

    view! {
        {move || deleted_namespace.get().map(|name| dialog.namespace_button(name, None))}
        <Show when=move || latest.with(Option::is_some)>
            {edit}
            <Menu label="More actions for this key">
                <Show when=move || is_editable.get()>
                    <button on:click=move |_| copy(true)>"Rename…"</button>
                    <button on:click=move |_| copy(false)>"Duplicate…"</button>
                    <UploadButton latest/>
                </Show>
                <button class="destructive" on:click=delete>"Delete"</button>
            </Menu>
        </Show>
    }
}

/// Returns a part of the key, if it has loaded and exists.
fn select<T>(view: FetchedKey, part: fn(&KeyDetail) -> T) -> Option<T> {
    view.get()?.as_ref().as_ref().map(part)
}

/// Returns `true` if the value is neither truncated nor masked, which editing and restoring require.
fn has_full_value(view: FetchedKey) -> bool {
    select(view, |detail| {
        !detail.is_value_truncated && !detail.summary.is_masked
    }) == Some(true)
}

fn confirm_delete(row: &KeySummary, undo: &str) -> Confirmation {
    let key = row.key.bytes();
    let name = bytes::escaped(&key);
    let command = bytes::shell_key(&key);

    let mut text = format!("Watchers are notified immediately. {undo}");
    if is_kubernetes_key(&key) || row.decoded.is_some() {
        text += " This key is managed by Kubernetes: deleting it here skips finalizers and admission control. Use \
                 kubectl delete instead.";
    }

    Confirmation::new(
        format!("Delete {name}?"),
        text,
        "Delete",
        format!("etcdctl del {command}"),
        delete_keys(std::slice::from_ref(row)),
    )
}

fn body(detail: Option<KeyDetail>, context: KeysContext) -> AnyView {
    match detail {
        Some(view) if view.summary.is_masked => {
            view! { <Metadata view/> <MaskedValue/> }.into_any()
        }
        Some(view) => view! { <Metadata view=view.clone()/> <ValueSection view/> }.into_any(),
        None => {
            let revision = context.url.with(|url| url.key_revision());
            let suffix = revision.map_or_else(String::new, |at| {
                format!(" at revision {}", format::signed(at))
            });
            view! { <p class="empty-text">"This key does not exist"{suffix}"."</p> }.into_any()
        }
    }
}

/// Banner shown while viewing an old version of the key.
#[component]
fn OldVersion(view: FetchedKey) -> impl IntoView {
    let context: KeysContext = expect_context();
    let at = Memo::new(move |_| context.url.with(|url| url.at));
    let auth = use_auth();
    let latest = move || {
        context.url.with(|url| {
            KeysUrl {
                at: None,
                ..url.clone()
            }
            .href()
        })
    };

    let mod_revision = move || {
        let found = select(view, |detail| detail.summary.mod_revision);
        found.or(at.get()).map(format::signed)
    };

    let restore = move || {
        let href = move || context.url.with(|url| url.editing().href());
        let can_write = context
            .url
            .with(|url| url.key.as_deref().is_some_and(|key| auth.can_write(key)));
        (can_write && has_full_value(view))
            .then(|| view! { <a href=href class="button">"Roll back…"</a> })
    };

    move || {
        at.get().map(|_| {
            view! {
                <p class="banner">
                    <span>"Viewing old version at revision " <b>{mod_revision}</b></span>
                    <span class="spacer"></span>
                    {restore}
                    <a href=latest class="button">"Go to latest"</a>
                </p>
            }
        })
    }
}

/// Renders a link to a lease, with its remaining time. That is polled, because the lease's client may renew it.
fn lease(id: LeaseId) -> AnyView {
    let remaining_ms = use_loader(
        move || id,
        |id| async move {
            let report = api::leases(&id.to_string()).await?;
            Ok(report.leases.first().map(|lease| lease.remaining_ms))
        },
    )
    .poll(LEASE_REFRESH_MS);
    let remaining = move || {
        let remaining_ms = (*remaining_ms.get()?)?;
        Some(format!(" · {} left", format::duration(remaining_ms)))
    };

    view! { <a href=format!("/leases?id={id}")>{id.to_string()}</a>{remaining} }.into_any()
}

#[component]
fn Metadata(view: KeyDetail) -> impl IntoView {
    let row = view.summary;
    let lease = match row.lease {
        None => "none".into_any(),
        Some(id) => lease(id),
    };
    let fact =
        |name: &'static str, value: String| view! { <div><dt>{name}</dt><dd>{value}</dd></div> };

    view! {
        <p class="changed muted">
            "Changed "{row.unix_ms.map(|unix_ms| view! { <RelativeTime unix_ms=unix_ms.cast_signed()/> })}" by "{row.author.as_ref().map(author_badge)}
        </p>
        <dl class="strip">
            {fact("Version", format::signed(row.version))}
            {fact("Create revision", format::signed(row.create_revision))}
            {fact("Mod revision", format::signed(row.mod_revision))}
            <div><dt>"Lease"</dt><dd>{lease}</dd></div>
            {fact("Size", format::bytes(row.value_bytes))}
        </dl>
    }
}
