//! Key history: all retained versions, including deletions, newest first.

use kvorum_admin_api::{ChangeKind, KeyHistory, KeyVersion};
use leptos::prelude::*;

use super::KeysContext;
use super::listing::preview;
use crate::api;
use crate::async_value::{AsyncValue, use_async_value};
use crate::auth::use_auth;
use crate::components::{ErrorView, Skeleton, Timestamp};
use crate::keys_url::KeysUrl;
use kvorum_admin_api::format;

#[component]
pub(super) fn HistorySection(params: Memo<(Vec<u8>, Option<i64>)>) -> impl IntoView {
    let context: KeysContext = expect_context();
    let key = Memo::new(move |_| params.with(|(key, _)| key.clone()));
    let auth = use_auth();
    let history = use_async_value(key, context.refresh, move |key| async move {
        auth.check_read(&key)?;
        api::history(&key).await
    });
    view! {
        <section class="history" aria-label="History">
            <header><h3>"History"</h3><span class="muted small">{move || history.with(count)}</span></header>
            {move || body(history, context)}
        </section>
    }
}

fn count(history: &AsyncValue<KeyHistory>) -> Option<String> {
    let history = history.value.as_ref()?;
    let changes = format::plural(history.versions.len() as u64, "change", "changes");
    Some(if history.is_truncated {
        format!("latest {changes}")
    } else {
        changes
    })
}

fn body(history: RwSignal<AsyncValue<KeyHistory>>, context: KeysContext) -> AnyView {
    history.with(|history| match (&history.value, &history.failure) {
        (Some(history), _) if history.versions.is_empty() => {
            view! { <p class="empty-text">"No history is retained for this key."</p> }.into_any()
        }
        (Some(history), _) => {
            let entries = history
                .versions
                .iter()
                .map(|version| entry(context.url, version, history.compact_revision))
                .collect_view();
            view! { <ol class="timeline">{entries}</ol> {compaction_note(history)} }.into_any()
        }
        (None, Some(failure)) => {
            view! { <ErrorView failure=failure.clone() refresh=context.refresh latest=String::new()/> }
                .into_any()
        }
        (None, None) => view! { <Skeleton lines=3/> }.into_any(),
    })
}

fn entry(url: Memo<KeysUrl>, version: &KeyVersion, compacted: i64) -> impl IntoView + use<> {
    // The oldest retained version is readable only at or after the compact revision.
    let revision = version.revision.max(compacted);
    let mod_revision = version.revision;
    let href = move || {
        url.with(|url| {
            KeysUrl {
                at: Some(revision),
                ..url.clone()
            }
            .href()
        })
    };

    let current = move || url.with(|url| url.at == Some(revision)).then_some("true");
    let compare = move || {
        url.with(|url| {
            KeysUrl {
                compared: Some(revision),
                ..url.clone()
            }
            .href()
        })
    };

    let compared = move || {
        url.with(|url| url.compared == Some(revision))
            .then_some("true")
    };
    let (kind, action, text) = match &version.change {
        ChangeKind::Put { summary: row } => {
            let action = if row.version == 1 {
                "created".to_owned()
            } else {
                format!("version {}", row.version)
            };
            ("put", action, preview(row))
        }
        ChangeKind::Delete => ("delete", "deleted".to_owned(), String::new()),
    };

    let title = text.clone();
    view! {
        <li data-kind=kind>
            <a href=href prop:replace=true data-noscroll="" class="row" aria-current=current>
                <b>{format::signed(mod_revision)}</b>
                <span class="event-type" title=format!("Changed by {}", version.author)>{action}</span>
                <span class="preview" title=title>{text}</span>
                {version.unix_ms.map(|unix_ms| view! { <Timestamp unix_ms=unix_ms/> })}
            </a>
            <a
                href=compare
                prop:replace=true
                data-noscroll=""
                class="compare"
                aria-current=compared
                aria-label=format!("Compare with revision {mod_revision}")
            >
                "Compare"
            </a>
        </li>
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
