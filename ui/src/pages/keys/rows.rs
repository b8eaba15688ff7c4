//! Table of folders and keys, for a listing and for search results. Keys can be selected and deleted together.

use std::collections::BTreeSet;

use kvorum_admin_api::{ByteString, CommonPrefix, KeySummary, format};
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::icons::IconName;
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::rows::{excerpt, preview, split_at_matches};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use super::KeysContext;
use super::deletion::delete_keys;
use super::prefix_panel::describe_undo;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Icon, RelativeTime, author_badge};
use crate::live_context::use_live;

/// Names of the selected keys.
type Selection = RwSignal<BTreeSet<Vec<u8>>>;

/// `parent` is the start of the names that is left out. A row stays in place while its key changes, and keeps the focus.
#[component]
pub(super) fn KeyTable(
    folders: Memo<Vec<CommonPrefix>>,
    keys: Memo<Vec<KeySummary>>,
    parent: Memo<Vec<u8>>,
) -> impl IntoView {
    let context: KeysContext = expect_context();
    let auth = use_auth();
    let selection: Selection = RwSignal::default();

    // Only the latest version of a key can be deleted.
    let selectable = Memo::new(move |_| {
        let is_live = context.url.with(KeysUrl::is_live);
        let names = keys.with(|keys| keys.iter().map(|row| row.key.bytes()).collect::<Vec<_>>());
        names
            .into_iter()
            .filter(|key| is_live && auth.can_write(key))
            .collect::<BTreeSet<_>>()
    });
    Effect::new(move || {
        selectable.with(|selectable| {
            selection.update(|selection| selection.retain(|key| selectable.contains(key)))
        })
    });

    let has_all = move || {
        !selection.with(BTreeSet::is_empty)
            && selection.with(BTreeSet::len) == selectable.with(BTreeSet::len)
    };
    let select_all = move |event| {
        selection.set(if event_target_checked(&event) {
            selectable.get_untracked()
        } else {
            BTreeSet::new()
        })
    };

    let folder_names = move || {
        folders.with(|folders| {
            folders
                .iter()
                .map(|folder| folder.prefix.clone())
                .collect::<Vec<_>>()
        })
    };
    let folder = move |prefix: ByteString| {
        let name = prefix.bytes();
        let count = Memo::new(move |_| {
            folders.with(|folders| {
                folders
                    .iter()
                    .find(|folder| folder.prefix == prefix)
                    .map_or(0, |folder| folder.count)
            })
        });
        folder_row(name, count, parent)
    };
    let key_names =
        move || keys.with(|keys| keys.iter().map(|row| row.key.clone()).collect::<Vec<_>>());
    let key = move |key: ByteString| {
        let name = key.bytes();
        let row = Memo::new(move |_| {
            keys.with(|keys| {
                keys.iter()
                    .find(|row| row.key == key)
                    .cloned()
                    .unwrap_or_default()
            })
        });
        key_row(name, row, parent, selectable, selection)
    };

    view! {
        <table>
            <thead>
                <tr class:only-folders=move || keys.with(Vec::is_empty)>
                    <td class="select">
                        <Show when=move || !selectable.with(BTreeSet::is_empty)>
                            <input type="checkbox" aria-label="Select all keys" prop:checked=has_all on:change=select_all/>
                        </Show>
                    </td>
                    <th scope="col">"Key"</th>
                    <th scope="col">{move || if keys.with(Vec::is_empty) && !folders.with(Vec::is_empty) { "Contents" } else { "Value" }}</th>
                    <th scope="col" class="number wide-only">"Size"</th>
                    <th scope="col" class="stamp">"Changed"</th>
                    <th scope="col" class="stamp wide-only">"By"</th>
                </tr>
            </thead>
            <tbody>
                <For each=folder_names key=ByteString::bytes children=folder/>
                <For each=key_names key=ByteString::bytes children=key/>
            </tbody>
        </table>
        <SelectionBar keys selection/>
    }
    .into_any()
}

fn folder_row(prefix: Vec<u8>, count: Memo<u64>, parent: Memo<Vec<u8>>) -> AnyView {
    let url = expect_context::<KeysContext>().url;
    let title = bytes::escaped(&prefix);
    let prefix = StoredValue::new(prefix);

    view! {
        <tr class="folder">
            <td class="select"><Icon shape=IconName::Folder/></td>
            <th scope="row">
                <a href=move || url.get().under(&prefix.get_value()).href() class="row" title=title>
                    <span class="key">{move || short_name(&prefix.get_value(), &parent.get())}</span>
                </a>
            </th>
            <td class="folder-count" colspan="4">{move || format::plural(count.get(), "key", "keys")}</td>
        </tr>
    }
    .into_any()
}

fn key_row(
    key: Vec<u8>,
    row: Memo<KeySummary>,
    parent: Memo<Vec<u8>>,
    selectable: Memo<BTreeSet<Vec<u8>>>,
    selection: Selection,
) -> AnyView {
    let url = expect_context::<KeysContext>().url;
    let title = bytes::escaped(&key);
    let label = format!("Select {title}");
    let key = StoredValue::new(key);

    let href = move || {
        url.with(|url| {
            KeysUrl {
                history: url.history,
                ..url.open(&key.get_value())
            }
            .href()
        })
    };
    let current = move || {
        url.with(|url| url.key == Some(key.get_value()))
            .then_some("true")
    };
    let found =
        Memo::new(move |_| url.with(|url| (url.find.clone().unwrap_or_default(), url.in_values)));
    let name = move || marked(short_name(&key.get_value(), &parent.get()), &found.get().0);
    let value = move || match found.get() {
        (text, true) => marked(row.with(excerpt), &text),
        (_, false) => row.with(preview).into_any(),
    };

    let toggle = move |event| {
        let is_checked = event_target_checked(&event);
        selection.update(|selection| {
            if is_checked {
                selection.insert(key.get_value());
            } else {
                selection.remove(&key.get_value());
            }
        });
    };
    let is_selected = move || selection.with(|selection| selection.contains(&key.get_value()));

    view! {
        <tr aria-current=current>
            <td class="select">
                <Show when=move || selectable.with(|keys| keys.contains(&key.get_value()))>
                    <input type="checkbox" aria-label=label.clone() prop:checked=is_selected on:change=toggle/>
                </Show>
            </td>
            <th scope="row"><a href=href class="row" title=title data-noscroll=""><span class="key">{name}</span></a></th>
            <td class="preview">{value}</td>
            <td class="number wide-only">{move || format::bytes(row.with(|row| row.value_bytes))}</td>
            <td class="stamp">{move || row.with(|row| row.unix_ms).map(|unix_ms| view! { <RelativeTime unix_ms=unix_ms.cast_signed()/> })}</td>
            <td class="stamp wide-only">{move || row.with(|row| row.author.as_ref().map(author_badge))}</td>
        </tr>
    }
    .into_any()
}

fn short_name(key: &[u8], parent: &[u8]) -> String {
    bytes::escaped(bytes::last_segment(key, parent))
}

/// Renders a text with each occurrence of `found` marked.
fn marked(text: String, found: &str) -> AnyView {
    let part = |(index, part): (usize, &str)| match index % 2 {
        0 => part.to_owned().into_any(),
        _ => view! { <mark>{part.to_owned()}</mark> }.into_any(),
    };
    split_at_matches(&text, found)
        .into_iter()
        .enumerate()
        .map(part)
        .collect_view()
        .into_any()
}

#[component]
fn SelectionBar(keys: Memo<Vec<KeySummary>>, selection: Selection) -> impl IntoView {
    let confirm: ConfirmContext = expect_context();
    let live = use_live().live;
    let delete = move |_| {
        let mut rows = keys.get_untracked();
        rows.retain(|row| {
            selection.with_untracked(|selection| selection.contains(&row.key.bytes()))
        });
        confirm.open(confirm_delete(&rows, live.with_untracked(describe_undo)));
    };

    view! {
        <Show when=move || !selection.with(BTreeSet::is_empty)>
            <p class="selection-bar">
                <b>{move || selection.with(BTreeSet::len)}" selected"</b>
                <button on:click=move |_| selection.set(BTreeSet::new())>"Clear"</button>
                <button class="destructive" on:click=delete>"Delete selected"</button>
            </p>
        </Show>
    }
}

fn confirm_delete(rows: &[KeySummary], undo: &str) -> Confirmation {
    let title = format!(
        "Delete {}?",
        format::plural(rows.len() as u64, "key", "keys")
    );
    let mut text = format!(
        "They are deleted one by one. A key that has changed in the meantime is kept. {undo}"
    );
    if rows
        .iter()
        .any(|row| bytes::is_kubernetes_key(&row.key.bytes()))
    {
        text += " Some of these keys are managed by Kubernetes. Use kubectl delete instead.";
    }

    Confirmation::new(title, text, "Delete", String::new(), delete_keys(rows))
}
