//! Side panel with the diffs of one entry.

use kvorum_admin_api::changes::{ChangeDetail, ChangeEntry, KeyDiff, RevisionRange};
use kvorum_admin_api::{KUBERNETES_PREFIX, format};
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::pages::keys::changes::{history_href, parent, title};
use kvorum_ui_logic::pages::keys::kubernetes::deleted_namespace;
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use super::delivery::deliveries;
use crate::auth::use_auth;
use crate::components::{Icon, Loaded, Skeleton};
use crate::loader::Loader;
use crate::pages::keys::past::Past;
use crate::pages::keys::plan::{PlanDialog, Rollback};
use crate::pages::keys::version_diff::key_diff;
use crate::time_zone;

/// An entry, with the request that selects it. Its rollback repeats that, so it undoes exactly what the panel shows.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Selected {
    pub(super) prefix: Vec<u8>,
    pub(super) revisions: Vec<RevisionRange>,
    pub(super) detail: ChangeDetail,
}

#[component]
pub(super) fn EntryPanel(url: Memo<ChangesUrl>, detail: Loader<Option<Selected>>) -> impl IntoView {
    let latest = Signal::derive(move || url.read().unselected().href());
    view! {
        <article class="card panel entry" aria-label="Selected change" class:stale=detail.status.is_outdated>
            <Loaded loader=detail lines=6 latest let:selected>
                {match &*selected {
                    Some(selected) => untrack(|| content(url, selected)),
                    None => view! { <Skeleton lines=6/> }.into_any(),
                }}
            </Loaded>
        </article>
    }
    .into_any()
}

fn content(url: Memo<ChangesUrl>, selected: &Selected) -> AnyView {
    let (prefix, detail) = (selected.prefix.clone(), &selected.detail);
    let ChangeDetail { entry, diffs, .. } = detail;
    let sections: Vec<_> = diffs
        .iter()
        .map(|diff| section(diff, parent(&prefix)))
        .collect();
    let unlisted = entry.key_count() - diffs.len() as u64;

    let obstacle = detail.undo_obstacle();
    // A rollback reads its whole folder, and the user may have access only to that of the entry.
    let folder = [prefix, entry.folder.bytes()]
        .into_iter()
        .find(|folder| use_auth().can_change_folder(folder));
    let can_roll_back = folder.is_some() && obstacle.is_none();
    let note = obstacle.or_else(|| detail.describe_outside());
    let rollback = Rollback {
        key: folder.unwrap_or_default(),
        is_prefix: true,
        past: Past::History(entry.first_revision - 1),
        entry: Some(entry.clone()),
        only: selected.revisions.clone(),
    };
    let dialog: PlanDialog = expect_context();
    let span = entry.clone();

    // Undoing only this entry would return the namespace without its objects, or still marked for deletion.
    let namespace =
        deleted_namespace(detail).filter(|_| use_auth().can_change_folder(KUBERNETES_PREFIX));
    let button = match namespace {
        Some(name) => Some(dialog.namespace_button(name, Some(entry.last_revision))),
        None => can_roll_back.then(|| {
            view! { <button on:click=move |_| dialog.roll_back(rollback.clone())>"Roll back to before this…"</button> }.into_any()
        }),
    };
    let author = entry
        .object
        .as_ref()
        .map(|_| format!("{} · ", entry.describe_author()));

    view! {
        <header>
            <a href=move || url.with(|url| url.unselected().href()) class="ghost square back" aria-label="Back to list">
                <Icon shape=IconName::Back/>
            </a>
            <div><h2>{title(entry)}</h2><p class="muted small">{author}{move || describe_span(&span)}</p></div>
            {button}
        </header>
        <div class="diffs">
            {note.map(|note| view! { <p class="callout">{sentence(&note)}</p> })}
            {deliveries(detail)}
            {sections}
            {(unlisted > 0).then(|| view! {
                <p class="empty-text">{format::plural(unlisted, "more key is", "more keys are")}" not shown."</p>
            })}
        </div>
    }
    .into_any()
}

/// Formats the times and revisions of an entry.
fn describe_span(entry: &ChangeEntry) -> String {
    let range = |first: String, last: String| {
        if first == last {
            first
        } else {
            format!("{first} to {last}")
        }
    };
    let noun = if entry.first_revision == entry.last_revision {
        "revision"
    } else {
        "revisions"
    };
    let revisions = range(
        format::signed(entry.first_revision),
        format::signed(entry.last_revision),
    );

    match entry.first_unix_ms.zip(entry.last_unix_ms) {
        Some((first, last)) => format!(
            "{} · {noun} {revisions}",
            range(time_zone::short(first), time_zone::short(last))
        ),
        None => format!("At {noun} {revisions}"),
    }
}

fn section(diff: &KeyDiff, parent: &[u8]) -> AnyView {
    let key = diff.key.bytes();
    let name = bytes::escaped(bytes::last_segment(&key, parent));
    let badge = match (&diff.before, &diff.after) {
        (_, None) => {
            Some(view! { <span class="badge" data-level="critical">"deleted"</span> }.into_any())
        }
        (None, _) => Some(view! { <span class="badge">"added"</span> }.into_any()),
        _ => None,
    };

    view! {
        <header>
            <h3 class="key">{name.clone()}</h3>
            {badge}
            <a href=history_href(&key) aria-label=format!("History of {name}")>"History"</a>
        </header>
        {key_diff(diff)}
    }
    .into_any()
}
