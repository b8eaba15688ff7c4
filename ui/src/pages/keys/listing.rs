//! One page of the key listing: folders, keys and pagination.

use kvorum_admin_api::KeyListing;
use kvorum_admin_api::format;
use leptos::prelude::*;

use super::KeysContext;
use super::jump_controls::JumpControls;
use super::rows::KeyTable;
use crate::keys_url::KeysUrl;

#[component]
pub(super) fn Listing() -> impl IntoView {
    let context: KeysContext = expect_context();
    let listing = Memo::new(move |_| {
        context
            .listing
            .with(|listing| listing.value.clone().unwrap_or_default())
    });
    let is_outdated = context.is_outdated;
    let folders = Memo::new(move |_| listing.with(|listing| listing.folders.clone()));
    let keys = Memo::new(move |_| listing.with(|listing| listing.keys.clone()));
    let parent = Memo::new(move |_| {
        listing.with(|listing| parent_of(&context.url.get(), &listing.prefix.bytes()))
    });

    view! {
        <div class="card listing" class:stale=is_outdated aria-busy=move || is_outdated.get().to_string()>
            <KeyTable folders keys parent/>
            <Footer listing/>
        </div>
    }
}

/// Returns the folder prefix to strip from each row. The flat view shows full keys.
fn parent_of(url: &KeysUrl, prefix: &[u8]) -> Vec<u8> {
    let folder_end = prefix
        .iter()
        .rposition(|byte| *byte == crate::keys_url::DELIMITER);
    match folder_end {
        Some(end) if !url.flat => prefix[..=end].to_vec(),
        _ => Vec::new(),
    }
}

/// Describes the page's position. A page can be empty even though more follow, because deleted keys are skipped.
fn describe_position(page: &KeyListing, position: Option<u64>) -> String {
    let lines = (page.folders.len() + page.keys.len()) as u64;
    let keys = format::plural(page.count, "key", "keys");
    let lines = match (lines, position) {
        (0, _) if page.next_cursor.is_some() => "Only deleted keys in this range".to_owned(),
        (0, _) => "No more keys".to_owned(),
        (_, Some(before)) => {
            let from = format::count(before + 1);
            let to = format::count(before + lines);
            format!("Rows {from} to {to}")
        }
        (_, None) => format::plural(lines, "row", "rows"),
    };

    format!("{lines} · {keys} under this prefix")
}

#[component]
fn Footer(listing: Memo<KeyListing>) -> impl IntoView {
    let context: KeysContext = expect_context();
    let lines = move || listing.with(|listing| (listing.folders.len() + listing.keys.len()) as u64);
    let count = move || {
        let position = context.url.with(KeysUrl::position);
        listing.with(|listing| describe_position(listing, position))
    };
    let first = move || {
        let later = context.url.with(|url| url.cursor.is_some());
        let href = context.url.with(|url| url.first_page().href());
        later.then(|| view! { <a href=href class="button">"First page"</a> })
    };

    let next_href = Memo::new(move |_| {
        let cursor = listing.with(|listing| listing.next_cursor.clone())?;
        Some(
            context
                .url
                .with(|url| url.next_page(&cursor, lines()).href()),
        )
    });
    let next = move || {
        next_href
            .get()
            .map(|href| view! { <a href=href class="button">"Next page"</a> })
    };

    let is_live = move || context.url.with(|url| url.revision.is_none());
    let revision = move || format::signed(listing.with(|listing| listing.revision));

    view! {
        <footer>
            <span class="muted">{count}</span>
            <span class="spacer"></span>
            <span class="pin" data-level=move || is_live().then_some("good")>
                <i class="dot"></i>{move || if is_live() { "Live at revision " } else { "Revision " }}{revision}
            </span>
            {first}
            {next}
            <JumpControls listing/>
        </footer>
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::KeySummary;

    use super::*;

    #[test]
    fn describes_page_position() {
        let listed = |lines: usize, next: Option<&str>| KeyListing {
            keys: vec![KeySummary::default(); lines],
            count: 7,
            next_cursor: next.map(str::to_owned),
            ..KeyListing::default()
        };
        let first = describe_position(&listed(2, None), Some(0));
        assert_eq!(first, "Rows 1 to 2 · 7 keys under this prefix");

        let describe_position = |lines, next| describe_position(&listed(lines, next), Some(100));
        assert!(describe_position(2, None).starts_with("Rows 101 to 102"));
        assert!(describe_position(0, Some("YQ")).starts_with("Only deleted keys in this range"));
        assert!(describe_position(0, None).starts_with("No more keys"));
    }

    #[test]
    fn strips_only_complete_folders() {
        let url = KeysUrl::default();
        assert_eq!(parent_of(&url, b"app/con"), b"app/");
        assert_eq!(parent_of(&url, b"con"), b"");
        assert_eq!(parent_of(&KeysUrl { flat: true, ..url }, b"app/con"), b"");
    }
}
