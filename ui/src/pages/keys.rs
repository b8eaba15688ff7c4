//! Keys page: folders and keys under a prefix, with the opened key and its history.

mod bulk;
mod difference;
mod draft;
mod editor;
mod history;
mod jumps;
mod listing;
mod panel;
mod requests;
mod revision;
mod search;
mod toolbar;
mod value;
mod whole;

use kvorum_console_api::{ByteString, ErrorCode, KeyListing};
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
use panel::KeyPanel;
use revision::RevisionBadge;
use search::SearchResults;
use toolbar::Toolbar;
use whole::WholePrefix;

/// State shared by the parts of the page.
#[derive(Clone, Copy)]
struct KeysContext {
    address: Memo<KeysUrl>,
    listing: RwSignal<AsyncValue<KeyListing>>,
    /// Incremented to repeat the request.
    again: RwSignal<u32>,
}

#[component]
pub(crate) fn KeysPage() -> impl IntoView {
    let query = use_query();
    let address = Memo::new(move |_| query.with(|query| KeysUrl::parse(|name| query.get(name))));
    let again = RwSignal::new(0);
    let listed = Memo::new(move |_| address.with(KeysUrl::listing));
    let auth = use_auth();
    let listing = use_async_value(listed, again, move |address| async move {
        auth.check_read(&address.prefix)?;
        api::keys(&address).await
    });
    provide_context(KeysContext {
        address,
        listing,
        again,
    });
    close_on_esc(address);
    if query.with_untracked(|query| query.get("focus").is_some()) {
        request_animation_frame(|| {
            shortcuts::focus_search();
        });
    }

    let searching = Memo::new(move |_| address.with(|address| address.find.is_some()));
    let opened = Memo::new(move |_| address.with(OpenPanel::of));
    let panel = move || match opened.get()? {
        OpenPanel::Editor => Some(view! { <KeyEditor/> }.into_any()),
        OpenPanel::Key => Some(view! { <KeyPanel/> }.into_any()),
        OpenPanel::Whole => Some(view! { <WholePrefix/> }.into_any()),
    };

    let asking = ConfirmContext::provide();
    view! {
        <div class="page keys" class:opened=move || opened.with(Option::is_some)>
            <header class="head">
                <h1 tabindex="-1">"Keys"</h1>
                <RevisionBadge/>
            </header>
            <div class="columns">
                <section class="browser" aria-label="Keys under the prefix">
                    <Toolbar/>
                    {move || match searching.get() {
                        true => view! { <SearchResults/> }.into_any(),
                        false => view! { <ListingView/> }.into_any(),
                    }}
                </section>
                {panel}
            </div>
            <ConfirmDialog asking again/>
        </div>
    }
}

/// Panel beside the listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpenPanel {
    Key,
    Editor,
    /// Actions for all keys under the prefix.
    Whole,
}

impl OpenPanel {
    fn of(address: &KeysUrl) -> Option<Self> {
        match address.key {
            _ if address.edit => Some(Self::Editor),
            Some(_) => Some(Self::Key),
            None => address.whole.then_some(Self::Whole),
        }
    }
}

/// Listing in its current state: loading, failed, empty or loaded.
#[component]
fn ListingView() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let state = Memo::new(move |_| {
        let first = shown.address.with(|address| address.cursor.is_none());
        shown
            .listing
            .with(|listing| ListingState::of(listing, first))
    });
    move || match state.get() {
        ListingState::Loading => view! { <div class="card"><Skeleton lines=8/></div> }.into_any(),
        ListingState::Empty => view! { <NoKeys/> }.into_any(),
        ListingState::There => view! { <Listing/> }.into_any(),
        ListingState::Failed => {
            let failure = shown
                .listing
                .with_untracked(|listing| listing.failure.clone());
            let newest = shown
                .address
                .with_untracked(|address| address.newest().href());
            let is_forbidden = |failure: &ApiError| failure.code == Some(ErrorCode::Forbidden);
            match failure {
                Some(failure) if is_forbidden(&failure) => view! { <Readable/> }.into_any(),
                failure => failure
                    .map(|failure| view! { <ErrorView failure again=shown.again newest/> })
                    .into_any(),
            }
        }
    }
}

/// Links to what the user may read, in place of a prefix that is forbidden.
#[component]
fn Readable() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let address = shown.address.get_untracked();
    let link = |key: ByteString| {
        let key = key.bytes();
        let href = address.under(&key).href();
        view! { <li><a href=href><code>{crate::text::bytes::escaped(&key)}</code></a></li> }
    };

    let readable = use_auth().readable();
    if let ([only], true) = (&readable[..], address.prefix.is_empty()) {
        let options = NavigateOptions {
            replace: true,
            ..NavigateOptions::default()
        };
        let navigate = use_navigate();
        let to = address.under(&only.bytes()).href();
        request_animation_frame(move || navigate(&to, options));
    }

    let links: Vec<_> = readable.into_iter().map(link).collect();
    let (title, text) = match (links.is_empty(), address.prefix.is_empty()) {
        (true, _) => (
            "You may read no keys",
            "An administrator can change this by a role. If your roles let you write, you can create keys all the same.",
        ),
        (false, true) => ("Your keys", "Your roles let you read the keys under:"),
        (false, false) => (
            "These keys are not yours to read",
            "Your roles let you read the keys under:",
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
    There,
}

impl ListingState {
    /// Returns the state. An empty page means that there are no keys only if it is both the first and the last.
    fn of(fetched: &AsyncValue<KeyListing>, first: bool) -> Self {
        match (&fetched.value, &fetched.failure) {
            (Some(listed), _) if first && has_nothing(listed) => Self::Empty,
            (Some(_), _) => Self::There,
            (None, _) if fetched.loading => Self::Loading,
            (None, _) => Self::Failed,
        }
    }
}

fn has_nothing(page: &KeyListing) -> bool {
    page.folders.is_empty() && page.keys.is_empty() && page.next_cursor.is_none()
}

#[component]
fn NoKeys() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let prefix = shown
        .address
        .with_untracked(|address| address.prefix.clone());
    let (title, text) = if prefix.is_empty() {
        (
            "No keys yet",
            "Keys that clients write appear here.".to_owned(),
        )
    } else {
        let prefix = crate::text::bytes::escaped(&prefix);
        (
            "Nothing under this prefix",
            format!("No key begins with {prefix} at this revision."),
        )
    };
    view! { <EmptyView title text/> }
}

/// Closes the opened key on Esc.
fn close_on_esc(address: Memo<KeysUrl>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let closed =
            address.with(|address| OpenPanel::of(address).map(|_| address.closed().href()));
        dismiss.0.set(closed);
    });
    on_cleanup(move || dismiss.0.set(None));
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::KeySummary;

    use super::*;

    fn answered(page: KeyListing) -> AsyncValue<KeyListing> {
        AsyncValue {
            value: Some(page),
            failure: None,
            loading: false,
        }
    }

    #[test]
    fn a_newer_request_does_not_hide_what_is_there() {
        let there = KeyListing {
            keys: vec![KeySummary::default()],
            ..KeyListing::default()
        };
        let fetched = AsyncValue {
            loading: true,
            ..answered(there)
        };
        assert_eq!(ListingState::of(&fetched, true), ListingState::There);
    }

    #[test]
    fn an_answer_without_lines_is_empty_and_not_loading() {
        assert_eq!(
            ListingState::of(&AsyncValue::default(), true),
            ListingState::Loading
        );
        let fetched = answered(KeyListing::default());
        assert_eq!(ListingState::of(&fetched, true), ListingState::Empty);
    }

    #[test]
    fn a_page_without_lines_is_not_empty_while_others_lead_to_it_or_on() {
        assert_eq!(
            ListingState::of(&answered(KeyListing::default()), false),
            ListingState::There
        );

        let leads_on = KeyListing {
            next_cursor: Some("YQ".into()),
            ..KeyListing::default()
        };
        assert_eq!(
            ListingState::of(&answered(leads_on), true),
            ListingState::There
        );
    }
}
