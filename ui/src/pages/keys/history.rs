//! History of a key: all retained changes, deletions included, newest first.

use kvorum_console_api::{ChangeKind, KeyHistory, KeyVersion};
use leptos::prelude::*;

use super::KeysContext;
use super::listing::preview;
use crate::api;
use crate::async_value::{AsyncValue, use_async_value};
use crate::auth::use_auth;
use crate::components::{ErrorView, Moment, Skeleton};
use crate::keys_url::KeysUrl;
use kvorum_console_api::format;

#[component]
pub(super) fn HistorySection(question: Memo<(Vec<u8>, Option<i64>)>) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let key = Memo::new(move |_| question.with(|(key, _)| key.clone()));
    let auth = use_auth();
    let past = use_async_value(key, shown.again, move |key| async move {
        auth.check_read(&key)?;
        api::history(&key).await
    });
    view! {
        <section class="past" aria-label="History">
            <header><h3>"History"</h3><span class="quiet small">{move || past.with(count)}</span></header>
            {move || face(past, shown)}
        </section>
    }
}

fn count(past: &AsyncValue<KeyHistory>) -> Option<String> {
    let past = past.value.as_ref()?;
    let changes = format::plural(past.versions.len() as u64, "change", "changes");
    Some(if past.cut {
        format!("the newest {changes}")
    } else {
        changes
    })
}

fn face(past: RwSignal<AsyncValue<KeyHistory>>, shown: KeysContext) -> AnyView {
    past.with(|past| match (&past.value, &past.failure) {
        (Some(past), _) if past.versions.is_empty() => {
            view! { <p class="absent">"No change of this key is retained."</p> }.into_any()
        }
        (Some(past), _) => {
            let lines = past
                .versions
                .iter()
                .map(|version| line(shown.address, version, past.compact_revision))
                .collect_view();
            view! { <ol class="timeline">{lines}</ol> {end(past)} }.into_any()
        }
        (None, Some(failure)) => {
            view! { <ErrorView failure=failure.clone() again=shown.again newest=String::new()/> }
                .into_any()
        }
        (None, None) => view! { <Skeleton lines=3/> }.into_any(),
    })
}

fn line(address: Memo<KeysUrl>, version: &KeyVersion, compacted: i64) -> impl IntoView + use<> {
    // The oldest retained version can be read at the compact revision, and no earlier.
    let revision = version.revision.max(compacted);
    let written = version.revision;
    let href = move || {
        address.with(|it| {
            KeysUrl {
                at: Some(revision),
                ..it.clone()
            }
            .href()
        })
    };

    let current = move || address.with(|it| it.at == Some(revision)).then_some("true");
    let compare = move || {
        address.with(|it| {
            KeysUrl {
                compared: Some(revision),
                ..it.clone()
            }
            .href()
        })
    };

    let compared = move || {
        address
            .with(|it| it.compared == Some(revision))
            .then_some("true")
    };
    let (kind, what, text) = match &version.change {
        ChangeKind::Put { row } => {
            let what = if row.version == 1 {
                "created".to_owned()
            } else {
                format!("version {}", row.version)
            };
            ("put", what, preview(row))
        }
        ChangeKind::Delete => ("delete", "deleted".to_owned(), String::new()),
    };

    view! {
        <li data-kind=kind>
            <a href=href prop:replace=true data-noscroll="" class="row" aria-current=current>
                <b>{format::signed(written)}</b>
                <span class="what">{what}</span>
                <span class="preview">{text}</span>
                {version.unix_s.map(|unix_s| view! { <Moment unix_ms=unix_s * 1000/> })}
            </a>
            <a
                href=compare
                prop:replace=true
                data-noscroll=""
                class="compare"
                aria-current=compared
                aria-label=format!("Compare with revision {written}")
            >
                "Compare"
            </a>
        </li>
    }
}

/// Note on the start of the history, if compaction may have shortened it.
fn end(past: &KeyHistory) -> Option<impl IntoView + use<>> {
    let first = past.versions.last()?;
    let whole = matches!(&first.change, ChangeKind::Put { row } if row.version == 1 && row.create_revision > past.compact_revision);
    (past.compact_revision > 0 && !whole).then(|| {
        let revision = format::signed(past.compact_revision);
        view! { <p class="quiet small">"Older changes are compacted (up to revision "{revision}")."</p> }
    })
}
