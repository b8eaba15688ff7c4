//! Bulk actions panel: counts, exports, imports and deletes all keys under the prefix.

use std::sync::Arc;

use kvorum_admin_api::{KeyOutline, format, health};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::live::LiveState;
use kvorum_ui_logic::pages::keys::prefix_panel::describe;
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;
use web_sys::HtmlInputElement;

use super::bulk::{Bulk, BulkView};
use super::follow::follow_listing;
use super::plan::PlanDialog;
use super::{KeysContext, requests};
use crate::auth::use_auth;
use crate::components::{ConfirmContext, ErrorView, Icon, Skeleton};
use crate::live_context::use_live;
use crate::loader::use_loader;

/// Confirmation text for deleting all keys, where there is no prefix to type.
const ALL: &str = "all keys";
/// Share of the quota above which members compact by default.
const COMPACTING_USAGE: f64 = 0.5;
/// Shortest time between two counts of the keys.
const LIVE_INTERVAL_MS: u64 = 1500;

#[component]
pub(super) fn PrefixPanel() -> impl IntoView {
    let context: KeysContext = expect_context();
    let url = context.url;
    let params = Memo::new(move |_| KeysUrl {
        prefix: url.with(|url| url.prefix.clone()),
        revision: url.with(|url| url.revision),
        flat: true,
        ..KeysUrl::default()
    });

    let prefix = Memo::new(move |_| params.with(|params| params.prefix.clone()));

    let fetched = use_loader(
        move || params.get(),
        |params| async move { requests::outline(&params).await },
    )
    .after_edits();
    follow_listing(
        fetched,
        params,
        |outline| outline.revision,
        LIVE_INTERVAL_MS,
    );

    let current = Memo::new(move |_| fetched.current().map(Arc::unwrap_or_clone));
    let outline = Memo::new(move |_| current.get().unwrap_or_default());

    // A new count must not rebuild the form, which would drop the file that is being selected.
    let state = Memo::new(move |_| {
        let failure = fetched.status.failure.get();
        (current.with(Option::is_some).then(|| params.get()), failure)
    });
    let bulk = Bulk::new();
    let body = move || match state.get() {
        (Some(params), _) => view! { <Actions outline params bulk/> }.into_any(),
        (None, Some(failure)) => {
            view! { <ErrorView failure reload=fetched.status.reload/> }.into_any()
        }
        (None, None) => view! { <Skeleton lines=3/> }.into_any(),
    };
    let close = move || url.with(|url| url.closed().href());
    let title = move || title(&prefix.get());

    view! {
        <article class="card panel prefix-panel" aria-labelledby="key-name">
            <header>
                <a href=close class="ghost square back" aria-label="Back to list">
                    <Icon shape=IconName::Back/>
                </a>
                <h2 id="key-name">{title}</h2>
                <span class="spacer"></span>
                <a href=close class="ghost square" aria-label="Close" title="Close (Esc)">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            {body}
            <BulkView bulk prefix/>
        </article>
    }
    .into_any()
}

fn title(prefix: &[u8]) -> String {
    match prefix {
        [] => "All keys".to_owned(),
        prefix => format!("All keys under {}", bytes::escaped(prefix)),
    }
}

#[component]
fn Actions(outline: Memo<KeyOutline>, params: KeysUrl, bulk: Bulk) -> impl IntoView {
    let (confirm, dialog): (ConfirmContext, PlanDialog) = (expect_context(), expect_context());
    let auth = use_auth();
    let can_import = auth.writable().has_any_under(&params.prefix);
    let can_delete = auth.readable().has_all_under(&params.prefix)
        && auth.writable().has_all_under(&params.prefix);

    let href = StoredValue::new(requests::export_href(&params.prefix, params.revision));
    let prefix = StoredValue::new(params.prefix);
    let has_keys = Memo::new(move |_| outline.with(|outline| outline.lines > 0));

    let compare = move |event: leptos::ev::Event| {
        let input: HtmlInputElement = event_target(&event);
        let file = input.files().and_then(|files| files.get(0));
        // Otherwise, selecting the same file again would not fire an event.
        input.set_value("");
        if let Some(file) = file {
            dialog.import(prefix.get_value(), file);
        }
    };

    let live = use_live().live;
    let delete = move |_| {
        let undo = live.with_untracked(describe_undo);
        confirm.open(confirm_delete(
            &prefix.get_value(),
            &outline.get_untracked(),
            undo,
            bulk,
        ));
    };
    let buttons = move || {
        has_keys.get().then(|| {
            let href = href.get_value();
            view! {
                <a href=format!("{href}&format=yaml&multiline=true") class="button" download="" rel="external">"Export YAML"</a>
                <a href=href class="button" download="" rel="external">"Export JSON Lines"</a>
                {can_delete.then(|| view! { <button class="destructive" on:click=delete>"Delete all"</button> })}
            }
        })
    };

    view! {
        <section aria-label="Actions">
            <p>{move || outline.with(describe)}</p>
            {move || outline.with(|outline| outline.has_kubernetes).then(|| view! {
                <p class="callout">"Keys under /registry/ are managed by Kubernetes. Use kubectl to modify them."</p>
            })}
            <div class="actions">
                {buttons}
                {can_import.then(|| view! {
                    <label class="file">
                        <span>"Import an export, or a flat map in YAML or JSON"</span>
                        <input type="file" on:change=compare/>
                    </label>
                })}
            </div>
            {move || has_keys.get().then(|| view! {
                <p class="muted small">"An export reveals masked values. If it contains any, it is recorded in the audit log."</p>
            })}
        </section>
    }
    .into_any()
}

/// Says whether a deletion could be undone.
pub(super) fn describe_undo(live: &LiveState) -> &'static str {
    let used = live.overview.as_ref().and_then(health::quota_used);
    if used.is_some_and(|used| used > COMPACTING_USAGE) {
        "Space is short, so the history may be compacted within seconds. Only a backup or an export can then bring the \
         data back."
    } else {
        "Keys without a lease can be rolled back under Changes until the history is compacted, and later from a backup."
    }
}

fn confirm_delete(prefix: &[u8], outline: &KeyOutline, undo: &str, bulk: Bulk) -> Confirmation {
    let name = bytes::escaped(prefix);
    let revision = outline.revision;
    let (word, command) = match prefix {
        [] => (ALL.to_owned(), "etcdctl del --from-key ''".to_owned()),
        _ => {
            let command = format!("etcdctl del --prefix {}", bytes::shell_key(prefix));
            (name.trim().to_owned(), command)
        }
    };

    let mut text = describe(outline);
    text += " Keys modified in the meantime are skipped. ";
    text += undo;
    if outline.has_kubernetes {
        text += " Some of these keys are Kubernetes objects, which will be lost.";
    }

    let prefix = prefix.to_vec();
    let keys = format::plural(outline.lines, "key", "keys");
    let mut confirmation = Confirmation::new(
        format!("Delete {keys}?"),
        text,
        "Delete",
        command,
        move || {
            let prefix = prefix.clone();
            async move { bulk.run(requests::delete(&prefix, revision)).await }
        },
    );
    confirmation.challenge = Some((word.clone(), format!("To confirm, type: {word}")));
    confirmation
}
