//! Page of keys: folders, then keys, then the link to the next page.

use kvorum_console_api::format;
use kvorum_console_api::{CommonPrefix, KeyListing, KeySummary};
use leptos::prelude::*;

use super::KeysContext;
use super::jumps::Jumps;
use crate::components::{Icon, IconName};
use crate::keys_url::KeysUrl;
use crate::text::bytes;

#[component]
pub(super) fn Listing() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let listing = Memo::new(move |_| {
        shown
            .listing
            .with(|it| it.value.clone().unwrap_or_default())
    });
    let loading = move || shown.listing.with(|it| it.loading);

    let rows = move || {
        listing.with(|listing| {
            let address = shown.address.get();
            let parent = parent_of(&address, &listing.prefix.bytes());
            let folders = listing.folders.iter();
            let keys = listing.keys.iter();
            folders
                .map(|folder| folder_row(&address, folder))
                .chain(keys.map(|row| key_row(shown.address, &parent, row)))
                .collect_view()
        })
    };

    view! {
        <div class="card listing" class:stale=loading aria-busy=move || loading().to_string()>
            <KeyTable>{rows}</KeyTable>
            <Foot listing/>
        </div>
    }
}

/// Table of keys with these rows.
#[component]
pub(super) fn KeyTable(children: Children) -> impl IntoView {
    view! {
        <table>
            <thead>
                <tr>
                    <th scope="col">"Key"</th>
                    <th scope="col" class="roomy">"Value"</th>
                    <th scope="col" class="number roomy">"Size"</th>
                    <th scope="col" class="number">"Version"</th>
                    <th scope="col" class="number">"Revision"</th>
                </tr>
            </thead>
            <tbody>{children()}</tbody>
        </table>
    }
    .into_any()
}

/// Returns the common prefix that is not repeated in each line; a flat list shows complete keys.
fn parent_of(address: &KeysUrl, prefix: &[u8]) -> Vec<u8> {
    let folder_end = prefix
        .iter()
        .rposition(|byte| *byte == crate::keys_url::DELIMITER);
    match folder_end {
        Some(end) if !address.flat => prefix[..=end].to_vec(),
        _ => Vec::new(),
    }
}

fn folder_row(address: &KeysUrl, folder: &CommonPrefix) -> AnyView {
    let prefix = folder.prefix.bytes();
    let parent = parent_of(address, &address.prefix);
    let name = bytes::escaped(bytes::last_segment(&prefix, &parent));
    let count = counted(folder.count, folder.count_capped);

    view! {
        <tr class="folder">
            <th scope="row">
                <a href=address.under(&prefix).href() class="row" title=bytes::escaped(&prefix)>
                    <Icon shape=IconName::Folder/>
                    <span class="key">{name}</span>
                </a>
            </th>
            <td class="inside" colspan="4">{count}</td>
        </tr>
    }
    .into_any()
}

/// Row of a key, without the part of its name that is `parent`.
pub(super) fn key_row(address: Memo<KeysUrl>, parent: &[u8], row: &KeySummary) -> AnyView {
    let key = row.key.bytes();
    let name = bytes::escaped(bytes::last_segment(&key, parent));
    let whole = bytes::escaped(&key);
    let linked = key.clone();
    let compared = key;
    let href = move || address.with(|address| address.open(&linked).href());
    let current = move || {
        address
            .with(|address| address.key.as_deref() == Some(&compared))
            .then_some("true")
    };
    view! {
        <tr aria-current=current>
            <th scope="row">
                <a href=href class="row" title=whole>
                    <span class="key">{name}</span>
                </a>
            </th>
            <td class="roomy preview">{preview(row)}</td>
            <td class="number roomy">{format::bytes(row.value_bytes)}</td>
            <td class="number">{format::signed(row.version)}</td>
            <td class="number">{format::signed(row.mod_revision)}</td>
        </tr>
    }
    .into_any()
}

/// Formats the start of a value on one line.
pub(super) fn preview(row: &KeySummary) -> String {
    let shown = row.preview.bytes();
    let more = if row.value_bytes > shown.len() as u64 {
        "…"
    } else {
        ""
    };
    match bytes::readable(&shown) {
        Some(text) => bytes::one_line(text) + more,
        None => bytes::escaped(&shown) + more,
    }
}

/// Formats a number of keys, with a plus sign if counting stopped early.
fn counted(keys: u64, capped: bool) -> String {
    if capped {
        format!("{}+ keys", format::count(keys))
    } else {
        format::plural(keys, "key", "keys")
    }
}

/// Describes the position of the page. It may be empty although others follow, as deleted keys are not shown.
fn place(page: &KeyListing, position: Option<u64>) -> String {
    let lines = (page.folders.len() + page.keys.len()) as u64;
    let keys = counted(page.count, page.count_capped);
    let lines = match (lines, position) {
        (0, _) if page.next_cursor.is_some() => "Only deleted keys in this part".to_owned(),
        (0, _) => "Nothing follows".to_owned(),
        (_, Some(before)) => {
            let from = format::count(before + 1);
            let to = format::count(before + lines);
            format!("Lines {from} to {to}")
        }
        (_, None) => format::plural(lines, "line", "lines"),
    };

    // The slider below tells the number of all lines, however many there are.
    let has_pages = page.next_cursor.is_some() || position != Some(0);
    if has_pages && page.count_capped {
        lines
    } else {
        format!("{lines} · {keys} under this prefix")
    }
}

#[component]
fn Foot(listing: Memo<KeyListing>) -> impl IntoView {
    let shown: KeysContext = expect_context();
    let lines = move || listing.with(|it| (it.folders.len() + it.keys.len()) as u64);
    let count = move || {
        let position = shown.address.with(KeysUrl::position);
        listing.with(|it| place(it, position))
    };
    let first = move || {
        let later = shown.address.with(|address| address.cursor.is_some());
        let href = shown.address.with(|address| address.first_page().href());
        later.then(|| view! { <a href=href class="button">"First page"</a> })
    };

    let next = move || {
        let (cursor, revision) = listing.with(|it| (it.next_cursor.clone(), it.revision));
        let href = |cursor: String| {
            shown
                .address
                .with(|it| it.next_page(&cursor, lines(), revision).href())
        };
        cursor.map(|cursor| view! { <a href=href(cursor) class="button">"Next page"</a> })
    };

    view! {
        <footer>
            <span class="quiet">{count}</span>
            <span class="spring"></span>
            {first}
            {next}
            <Jumps listing/>
        </footer>
    }
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::ByteString;

    use super::*;

    fn row(value: &[u8], value_bytes: u64) -> KeySummary {
        KeySummary {
            preview: ByteString::new(value),
            value_bytes,
            ..KeySummary::default()
        }
    }

    #[test]
    fn a_preview_is_one_line_and_says_that_more_follows() {
        assert_eq!(preview(&row(b"{\n  \"a\": 1\n}", 12)), "{ \"a\": 1 }");
        assert_eq!(preview(&row(b"abc", 900)), "abc…");
        assert_eq!(preview(&row(b"\x00\xff", 2)), "\\x00\\xff");
    }

    #[test]
    fn a_count_that_stopped_early_is_never_shown_as_all() {
        assert_eq!(counted(1000, true), "1,000+ keys");
        assert_eq!(counted(1, true), "1+ keys");
        assert_eq!(counted(1000, false), "1,000 keys");
        assert_eq!(counted(1, false), "1 key");
    }

    #[test]
    fn a_page_without_lines_does_not_number_them() {
        let listed = |lines: usize, next: Option<&str>| KeyListing {
            keys: vec![KeySummary::default(); lines],
            count: 7,
            next_cursor: next.map(str::to_owned),
            count_capped: true,
            ..KeyListing::default()
        };
        let first = place(&listed(2, None), Some(0));
        assert_eq!(first, "Lines 1 to 2 · 7+ keys under this prefix");

        let place = |lines, next| place(&listed(lines, next), Some(100));
        assert_eq!(place(2, None), "Lines 101 to 102");
        assert!(place(0, Some("YQ")).starts_with("Only deleted keys in this part"));
        assert!(place(0, None).starts_with("Nothing follows"));
    }

    #[test]
    fn only_whole_folders_are_left_out_of_names() {
        let address = KeysUrl::default();
        assert_eq!(parent_of(&address, b"app/con"), b"app/");
        assert_eq!(parent_of(&address, b"con"), b"");
        assert_eq!(
            parent_of(
                &KeysUrl {
                    flat: true,
                    ..address
                },
                b"app/con"
            ),
            b""
        );
    }
}
