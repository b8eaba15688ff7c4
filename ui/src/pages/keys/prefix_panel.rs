//! Bulk actions panel: counts, exports, imports and deletes all keys under the prefix.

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
use super::plan::PlanDialog;
use super::{KeysContext, requests};
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, ErrorView, Icon, Skeleton};
use crate::live_context::use_live;

/// Confirmation text for deleting all keys, where there is no prefix to type.
const ALL: &str = "all keys";
/// Share of the quota above which members compact by default.
const COMPACTING_USAGE: f64 = 0.5;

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

    let outline = use_async_value(params, context.refresh, move |params| async move {
        let outline = requests::outline(&params).await?;
        Ok((params.prefix, outline))
    });

    // The memo prevents an identical response from rebuilding the form, which would drop the selected file. It also
    // filters out the response for a previous prefix.
    let result = Memo::new(move |_| {
        let prefix = params.with(|params| params.prefix.clone());
        let (value, failure) =
            outline.with(|outline| (outline.value.clone(), outline.failure.clone()));
        (
            value.filter(|(fetched_prefix, _)| *fetched_prefix == prefix),
            failure,
        )
    });

    let bulk = Bulk::new(context.refresh);
    let close = move || url.with(|url| url.closed().href());
    let title = move || params.with(|params| title(&params.prefix));
    let body = move || {
        result.with(|result| match result {
            (Some((prefix, outline)), _) => {
                view! { <Actions outline=outline.clone() prefix=prefix.clone() bulk/> }.into_any()
            }
            (None, Some(failure)) => {
                view! { <ErrorView failure=failure.clone() refresh=context.refresh latest=String::new()/> }
                    .into_any()
            }
            (None, None) => view! { <Skeleton lines=3/> }.into_any(),
        })
    };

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
            <BulkView bulk/>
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
fn Actions(outline: KeyOutline, prefix: Vec<u8>, bulk: Bulk) -> impl IntoView {
    let confirm: ConfirmContext = expect_context();
    let can_write = use_auth().can_write(&prefix);
    let href = requests::export_href(&prefix, outline.revision);
    let warning = outline.has_kubernetes.then(|| {
        view! {
            <p class="callout">
                "Keys under /registry/ are managed by Kubernetes. Use kubectl to modify them."
            </p>
        }
    });

    let text = describe(&outline);
    let is_empty = outline.lines == 0;
    let outline = StoredValue::new((prefix, outline));
    let live = use_live().live;
    let dialog: PlanDialog = expect_context();
    let compare = move |event: leptos::ev::Event| {
        let input: HtmlInputElement = event_target(&event);
        let file = input.files().and_then(|files| files.get(0));
        // Otherwise, selecting the same file again would not fire an event.
        input.set_value("");
        if let Some(file) = file {
            dialog.import(outline.with_value(|(prefix, _)| prefix.clone()), file);
        }
    };

    let delete = move |_| {
        let undo = live.with_untracked(describe_undo);
        confirm.open(
            outline.with_value(|(prefix, outline)| confirm_delete(prefix, outline, undo, bulk)),
        );
    };
    view! {
        <section aria-label="Actions">
            <p>{text}</p>
            {warning}
            <div class="actions">
                {(!is_empty).then(|| view! {
                    <a href=format!("{href}&format=yaml&multiline=true") class="button" download="" rel="external">"Export YAML"</a>
                    <a href=href class="button" download="" rel="external">"Export JSON Lines"</a>
                })}
                <Show when=move || can_write>
                    {(!is_empty).then(|| view! { <button class="destructive" on:click=delete>"Delete all"</button> })}
                    <label class="file">
                        <span>"Import an export, or a flat map in YAML or JSON"</span>
                        <input type="file" on:change=compare/>
                    </label>
                </Show>
            </div>
            {(!is_empty).then(|| view! {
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
            async move { bulk.handle_start(requests::delete(&prefix, revision).await) }
        },
    );
    confirmation.challenge = Some((word.clone(), format!("To confirm, type: {word}")));
    confirmation
}
