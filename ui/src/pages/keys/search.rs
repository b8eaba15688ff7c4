//! Substring search in keys and, optionally, values. The server limits the time spent per request, so the page keeps
//! requesting until it has enough matches.

use std::time::Duration;

use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::keys::search::SearchState;
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::follow::{LivePin, follow_changes};
use super::rows::KeyTable;
use super::{KeysContext, requests};
use crate::components::ErrorView;
use crate::loader::use_edits;
use crate::shortcuts::SEARCH_ID;
use crate::submit::{Submit, use_submit};

/// Time without a keystroke after which the names are searched.
const TYPING_PAUSE: Duration = Duration::from_millis(200);

/// Number of new matches after which a search pauses.
const MATCHES_SHOWN: usize = 100;

/// Shortest time between two searches that a change of the keys causes.
const LIVE_INTERVAL_MS: u64 = 1500;

/// Searches the names under the prefix while the user types, and also the values on Enter, which reads all of them.
#[component]
pub(super) fn SearchBox() -> impl IntoView {
    let url = expect_context::<KeysContext>().url;
    let navigate = StoredValue::new_local(use_navigate());
    let text = RwSignal::new(String::new());

    // The URL lags behind the typing, so only a search that did not come from this input may replace its text.
    let sent = StoredValue::new(String::new());
    let find = Memo::new(move |_| url.with(|url| url.find.clone().unwrap_or_default()));
    Effect::new(move || {
        if find.get() != sent.get_value() {
            sent.set_value(find.get());
            text.set(find.get());
        }
    });

    let search = move |in_values: bool| {
        let typed = text.get_untracked();
        let options = NavigateOptions {
            replace: !sent.with_value(String::is_empty),
            scroll: false,
            ..NavigateOptions::default()
        };
        let to = url.with_untracked(|url| url.search(&typed, in_values && !typed.is_empty()));
        sent.set_value(typed);
        navigate.with_value(|navigate| navigate(&to.href(), options));
    };
    let on_input = move |event| {
        let typed = event_target_value(&event);
        text.set(typed.clone());
        let search_if_paused = move || {
            if text.try_get_untracked().as_ref() == Some(&typed) && sent.get_value() != typed {
                search(false);
            }
        };
        set_timeout(search_if_paused, TYPING_PAUSE);
    };
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        search(true);
    };

    view! {
        <form role="search" aria-label="Keys" on:submit=submit>
            <input
                id=SEARCH_ID
                type="search"
                aria-label="Search names and values"
                placeholder="Search names; Enter also searches values"
                autocomplete="off"
                spellcheck="false"
                prop:value=text
                on:input=on_input
            />
            <kbd aria-hidden="true">"/"</kbd>
        </form>
    }
    .into_any()
}

/// Handle for continuing and stopping a search.
#[derive(Clone, Copy)]
struct Search {
    params: Memo<KeysUrl>,
    state: RwSignal<SearchState>,
    requests: Submit,
}

impl Search {
    /// Continues until `MATCHES_SHOWN` more matches are found or all keys have been searched.
    fn resume(self) {
        self.state.update(|state| {
            state.is_running = true;
            state.is_repeating = false;
            state.is_stopped = false;
            state.failure = None;
        });

        let state = self.state.get_untracked();
        let match_limit = state.matches.len() + MATCHES_SHOWN;
        self.run(state, match_limit, true);
    }

    /// Searches the latest revision. The earlier matches stay until that has ended.
    fn repeat(self) {
        self.state.update(|state| state.is_repeating = true);
        let shown = self.state.with_untracked(|state| state.matches.len());
        self.run(SearchState::default(), shown.max(MATCHES_SHOWN), false);
    }

    fn run(self, mut state: SearchState, match_limit: usize, shows_progress: bool) {
        let params = self.params.get_untracked();

        self.requests.restart(async move {
            loop {
                let result = requests::search(&params, state.next.clone()).await;

                if !state.add(result, match_limit) {
                    self.state.set(state);
                    return Ok(());
                }
                if shows_progress {
                    self.state.set(state.clone());
                }
            }
        });
    }

    fn stop(self) {
        self.requests.cancel();
        self.state.update(|state| {
            state.is_running = false;
            state.is_repeating = false;
            state.is_stopped = true;
        });
    }
}

/// Results and progress of the search in the URL.
#[component]
pub(super) fn SearchResults() -> impl IntoView {
    let context: KeysContext = expect_context();
    let search = Search {
        params: Memo::new(move |_| context.url.with(KeysUrl::closed)),
        state: RwSignal::default(),
        requests: use_submit(),
    };
    let state = search.state;
    let reload = Callback::new(move |()| search.repeat());
    use_edits().listen(reload);
    Effect::new(move || {
        search.params.with(|_| state.set(SearchState::default()));
        search.resume();
    });

    let watched = Memo::new(move |_| state.with(|state| state.watched(&search.params.get())));
    let freshness = follow_changes(watched, reload, LIVE_INTERVAL_MS);
    let is_following = Signal::derive(move || {
        search.params.with(KeysUrl::is_live) && !state.with(|state| state.is_stopped)
    });
    let loaded = Signal::derive(move || state.with(|state| state.revision.unwrap_or_default()));

    let keys = Memo::new(move |_| state.with(|state| state.matches.clone()));
    let scope = move || {
        if search.params.with(|url| url.in_values) {
            "Names and values"
        } else {
            "Names only; press Enter to search values"
        }
    };

    let failure = Memo::new(move |_| state.with(|state| state.failure.clone()));
    let latest = move || context.url.with_untracked(|url| url.latest().href());

    let failed = move || {
        failure
            .get()
            .map(|failure| view! { <ErrorView failure reload latest=latest()/> })
    };
    let close = move || context.url.with(|url| url.listing().href());

    view! {
        <div class="card listing">
            <KeyTable keys folders=Memo::new(|_| Vec::new()) parent=Memo::new(|_| Vec::new())/>
            {failed}
            <footer>
                <progress
                    aria-label="Searched keys"
                    max=move || state.with(|state| state.total.max(1))
                    prop:value=move || state.with(|state| state.searched as f64)
                ></progress>
                // Screen readers announce only the start and the result, not every step.
                <span class="muted" role="status">{move || state.with(SearchState::status)}</span>
                <span class="muted">
                    {move || state.with(|state| state.is_running.then(|| state.describe()))}
                </span>
                <span class="spacer"></span>
                <span class="muted">{scope}</span>
                <Show when=move || state.with(|state| state.revision.is_some())><LivePin is_following freshness loaded/></Show>
                {move || button(search)}
                <a href=close class="button">"Close search"</a>
            </footer>
        </div>
    }
    .into_any()
}

/// Returns the button that stops or continues the search.
fn button(search: Search) -> Option<AnyView> {
    let (is_running, has_more) = search
        .state
        .with(|state| (state.is_running, state.next.is_some()));
    if is_running {
        Some(view! { <button on:click=move |_| search.stop()>"Stop"</button> }.into_any())
    } else if has_more {
        Some(view! { <button on:click=move |_| search.resume()>"Load more"</button> }.into_any())
    } else {
        None
    }
}
