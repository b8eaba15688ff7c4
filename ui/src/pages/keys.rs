//! Keys page: browses folders and keys under a prefix, with a side panel for a key, the editor or bulk actions.

mod bulk;
mod code;
mod draft;
mod editor;
mod history;
mod jump_controls;
mod lease_field;
mod listing;
mod masking;
mod panel;
mod prefix_panel;
mod requests;
mod revision;
mod search;
mod toolbar;
mod undelete;
mod upload;
mod value;
mod version_diff;

use kvorum_admin_api::{ByteString, ErrorCode, KeyListing};
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use crate::api::{self, ApiError};
use crate::async_value::{AsyncValue, use_async_value};
use crate::auth::use_auth;
use crate::components::{ConfirmContext, ConfirmDialog, EmptyView, ErrorView, Skeleton};
use crate::keys_url::KeysUrl;
use crate::query::use_query;
use crate::shortcuts::{self, EscapeTarget};
use editor::KeyEditor;
use listing::Listing;
use masking::MaskedPrefixesButton;
use panel::KeyPanel;
use prefix_panel::PrefixPanel;
use revision::{PastBanner, RevisionBadge, ViewAsOfButton};
use search::SearchResults;
use toolbar::Toolbar;
pub(crate) use undelete::{UndeletePage, UndeleteSources};

/// State shared by the page's components.
#[derive(Clone, Copy)]
struct KeysContext {
    url: Memo<KeysUrl>,
    listing: RwSignal<AsyncValue<KeyListing>>,
    /// Incremented to repeat the request.
    refresh: RwSignal<u32>,
    /// Masked key that the user has revealed. It is not in the URL, so that opening a link reveals nothing.
    revealed: RwSignal<Option<Vec<u8>>>,
}

impl KeysContext {
    /// Returns `true` if the user has revealed the selected key.
    fn is_revealed(self) -> bool {
        let revealed = self.revealed.get();
        revealed.is_some() && self.url.with(|url| url.key == revealed)
    }
}

#[component]
pub(crate) fn KeysPage() -> impl IntoView {
    let query = use_query();
    let url = Memo::new(move |_| query.with(|query| KeysUrl::parse(|name| query.get(name))));
    let refresh = RwSignal::new(0);
    let listed = Memo::new(move |_| url.with(KeysUrl::listing));
    let auth = use_auth();
    let listing = use_async_value(listed, refresh, move |url| async move {
        auth.check_read(&url.prefix)?;
        api::keys(&url).await
    });
    let revealed = RwSignal::new(None);
    provide_context(KeysContext {
        url,
        listing,
        refresh,
        revealed,
    });

    // Mask the value again when another key is selected.
    let selected = Memo::new(move |_| url.with(|url| url.key.clone()));
    Effect::new(move || {
        selected.track();
        revealed.set(None);
    });

    close_on_esc(url);
    start_at_shared_prefix(url, listing);
    if query.with_untracked(|query| query.get("focus").is_some()) {
        request_animation_frame(|| {
            shortcuts::focus_search();
        });
    }

    let searching = Memo::new(move |_| url.with(|url| url.find.is_some()));
    let opened = Memo::new(move |_| url.with(OpenPanel::of));
    let panel = move || match opened.get()? {
        OpenPanel::Editor => Some(view! { <KeyEditor/> }.into_any()),
        OpenPanel::Key => Some(view! { <KeyPanel/> }.into_any()),
        OpenPanel::Prefix => Some(view! { <PrefixPanel/> }.into_any()),
    };

    let confirm = ConfirmContext::provide();
    view! {
        <div class="page keys" class:opened=move || opened.with(Option::is_some)>
            <header class="head">
                <h1 tabindex="-1">"Keys"</h1>
                <RevisionBadge/>
                <div class="head-buttons"><ViewAsOfButton/><MaskedPrefixesButton/></div>
            </header>
            <PastBanner/>
            <div class="columns">
                <section class="browser" aria-label="Key browser">
                    <Toolbar/>
                    {move || if searching.get() {
                        view! { <SearchResults/> }.into_any()
                    } else {
                        view! { <ListingView/> }.into_any()
                    }}
                </section>
                {panel}
            </div>
            <ConfirmDialog confirm refresh/>
        </div>
    }
}

/// Side panel next to the listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpenPanel {
    Key,
    Editor,
    /// Bulk actions for all keys under the prefix.
    Prefix,
}

impl OpenPanel {
    fn of(url: &KeysUrl) -> Option<Self> {
        match url.key {
            _ if url.edit => Some(Self::Editor),
            Some(_) => Some(Self::Key),
            None => url.bulk_actions.then_some(Self::Prefix),
        }
    }
}

/// Renders the listing according to its `ListingState`.
#[component]
fn ListingView() -> impl IntoView {
    let context: KeysContext = expect_context();
    let state = Memo::new(move |_| {
        let is_first_page = context.url.with(|url| url.cursor.is_none());
        context
            .listing
            .with(|listing| ListingState::of(listing, is_first_page))
    });
    move || match state.get() {
        ListingState::Loading => view! { <div class="card"><Skeleton lines=8/></div> }.into_any(),
        ListingState::Empty => view! { <NoKeys/> }.into_any(),
        ListingState::Loaded => view! { <Listing/> }.into_any(),
        ListingState::Failed => {
            let failure = context
                .listing
                .with_untracked(|listing| listing.failure.clone());
            let latest = context.url.with_untracked(|url| url.latest().href());
            let is_forbidden = |failure: &ApiError| failure.code == Some(ErrorCode::Forbidden);
            match failure {
                Some(failure) if is_forbidden(&failure) => view! { <ReadablePrefixes/> }.into_any(),
                failure => failure
                    .map(|failure| view! { <ErrorView failure refresh=context.refresh latest/> })
                    .into_any(),
            }
        }
    }
}

/// Shown instead of a forbidden prefix. Links to the readable prefixes, or redirects from the root if there is only
/// one.
#[component]
fn ReadablePrefixes() -> impl IntoView {
    let context: KeysContext = expect_context();
    let url = context.url.get_untracked();
    let link = |key: ByteString| {
        let key = key.bytes();
        let href = url.under(&key).href();
        view! { <li><a href=href><code>{crate::text::bytes::escaped(&key)}</code></a></li> }
    };

    let readable = use_auth().readable();
    if let [only] = &readable[..]
        && url.prefix.is_empty()
    {
        let options = NavigateOptions {
            replace: true,
            ..NavigateOptions::default()
        };
        let navigate = use_navigate();
        let to = url.under(&only.bytes()).href();
        request_animation_frame(move || navigate(&to, options));
    }

    let links: Vec<_> = readable.into_iter().map(link).collect();
    let (title, text) = match (links.is_empty(), url.prefix.is_empty()) {
        (true, _) => (
            "No readable keys",
            "Ask an administrator for a role with read access. With write access, you can still create keys.",
        ),
        (false, true) => ("Your keys", "You have read access to these prefixes:"),
        (false, false) => (
            "Permission denied",
            "You have read access to these prefixes:",
        ),
    };

    view! {
        <div class="notice">
            <h2>{title}</h2>
            <p>{text}</p>
            <ul>{links}</ul>
        </div>
    }
}

/// Display state of the listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListingState {
    Loading,
    Failed,
    Empty,
    Loaded,
}

impl ListingState {
    /// An empty page means that there are no keys only if it is both the first and the last page.
    fn of(fetched: &AsyncValue<KeyListing>, is_first_page: bool) -> Self {
        match (&fetched.value, &fetched.failure) {
            (Some(listed), _) if is_first_page && is_exhausted(listed) => Self::Empty,
            (Some(_), _) => Self::Loaded,
            (None, _) if fetched.loading => Self::Loading,
            (None, _) => Self::Failed,
        }
    }
}

fn is_exhausted(page: &KeyListing) -> bool {
    page.folders.is_empty() && page.keys.is_empty() && page.next_cursor.is_none()
}

#[component]
fn NoKeys() -> impl IntoView {
    let context: KeysContext = expect_context();
    let prefix = context.url.with_untracked(|url| url.prefix.clone());
    let (title, text) = if prefix.is_empty() {
        (
            "No keys yet",
            "Keys written by clients appear here.".to_owned(),
        )
    } else {
        let prefix = crate::text::bytes::escaped(&prefix);
        (
            "No keys found",
            format!("No keys with prefix {prefix} exist at this revision."),
        )
    };
    view! { <EmptyView title text/> }
}

/// Descends from the first screen while there is only one folder. Later, "All keys" still leads to the top.
fn start_at_shared_prefix(url: Memo<KeysUrl>, listing: RwSignal<AsyncValue<KeyListing>>) {
    let navigate = use_navigate();
    // The effect's value is the URL to descend from, or `None` once that has ended.
    Effect::new(move |expected: Option<Option<KeysUrl>>| {
        let expected = expected.unwrap_or_else(|| Some(KeysUrl::default()))?;
        let page = listing.with(|listing| listing.value.clone().filter(|_| !listing.loading));
        let Some(page) = page else {
            return Some(expected);
        };

        let [only] = &page.folders[..] else {
            return None;
        };
        if url.get_untracked() != expected || !page.keys.is_empty() || page.next_cursor.is_some() {
            return None;
        }

        let next = expected.under(&only.prefix.bytes());
        navigate(
            &next.href(),
            NavigateOptions {
                replace: true,
                ..NavigateOptions::default()
            },
        );
        Some(next)
    });
}

/// Closes the side panel on Esc.
fn close_on_esc(url: Memo<KeysUrl>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let closed = url.with(|url| OpenPanel::of(url).map(|_| url.closed().href()));
        dismiss.0.set(closed);
    });
    on_cleanup(move || dismiss.0.set(None));
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::KeySummary;

    use super::*;

    fn loaded(page: KeyListing) -> AsyncValue<KeyListing> {
        AsyncValue {
            value: Some(page),
            failure: None,
            loading: false,
        }
    }

    #[test]
    fn keeps_listing_visible_while_reloading() {
        let page = KeyListing {
            keys: vec![KeySummary::default()],
            ..KeyListing::default()
        };
        let fetched = AsyncValue {
            loading: true,
            ..loaded(page)
        };
        assert_eq!(ListingState::of(&fetched, true), ListingState::Loaded);
    }

    #[test]
    fn distinguishes_empty_from_loading() {
        assert_eq!(
            ListingState::of(&AsyncValue::default(), true),
            ListingState::Loading
        );
        let fetched = loaded(KeyListing::default());
        assert_eq!(ListingState::of(&fetched, true), ListingState::Empty);
    }

    #[test]
    fn empty_page_with_neighbors_is_not_empty_listing() {
        assert_eq!(
            ListingState::of(&loaded(KeyListing::default()), false),
            ListingState::Loaded
        );

        let with_next_page = KeyListing {
            next_cursor: Some("YQ".into()),
            ..KeyListing::default()
        };
        assert_eq!(
            ListingState::of(&loaded(with_next_page), true),
            ListingState::Loaded
        );
    }
}
