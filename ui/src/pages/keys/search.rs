//! Search for any part of a key, and of a value on request. The server searches for a moment at a time, and the page
//! asks for the next part until it has enough matches.

use kvorum_console_api::{KeySearchPage, KeySummary, format};
use leptos::ev::SubmitEvent;
use leptos::html::Input;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::listing::{KeyTable, key_row};
use super::{KeysContext, requests};
use crate::api::ApiError;
use crate::auth::{AuthContext, use_auth};
use crate::components::ErrorView;
use crate::keys_url::KeysUrl;

/// Matches after which a search waits until more are wanted.
const MATCHES_SHOWN: usize = 100;

/// Field for the searched text.
#[component]
pub(super) fn SearchBox() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let text = NodeRef::<Input>::new();
    let in_values = NodeRef::<Input>::new();
    let navigate = StoredValue::new_local(use_navigate());
    let search = move || {
        let (Some(text), Some(in_values)) = (text.get_untracked(), in_values.get_untracked())
        else {
            return;
        };
        let to = shown
            .address
            .with_untracked(|it| it.search(&text.value(), in_values.checked()));
        navigate.with_value(|go| go(&to.href(), NavigateOptions::default()));
    };

    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        search();
    };
    let is_searching = move || shown.address.with(|address| address.find.is_some());

    view! {
        <form class="prefix" role="search" aria-label="Search in keys" on:submit=submit>
            <label for="find">"Search"</label>
            <input
                id="find"
                node_ref=text
                type="search"
                prop:value=move || shown.address.with(|it| it.find.clone().unwrap_or_default())
                placeholder="part of a key"
                autocomplete="off"
                spellcheck="false"
            />
            <label class="choice">
                <input
                    node_ref=in_values
                    type="checkbox"
                    prop:checked=move || shown.address.with(|address| address.in_values)
                    on:change=move |_| if is_searching() { search() }
                />
                "values, too"
            </label>
        </form>
    }
    .into_any()
}

/// State of a search.
#[derive(Clone, Debug, Default, PartialEq)]
struct SearchState {
    matches: Vec<KeySummary>,
    searched: u64,
    total: u64,
    /// Cursor and revision of the next part; `None` before the first and after the last one.
    next: Option<(String, i64)>,
    is_running: bool,
    failure: Option<ApiError>,
}

impl SearchState {
    /// Adds a part, and returns `true` if the next one is wanted.
    fn add(&mut self, answer: Result<KeySearchPage, ApiError>, matches_wanted: usize) -> bool {
        match answer {
            Ok(page) => {
                self.matches.extend(page.matches);
                self.searched += page.searched;
                self.total = page.total.unwrap_or(self.total);
                self.next = page.next_cursor.map(|cursor| (cursor, page.revision));
            }
            Err(failure) => self.failure = Some(failure),
        }

        let is_open = self.failure.is_none() && self.next.is_some();
        self.is_running = is_open && self.matches.len() < matches_wanted;
        self.is_running
    }

    /// Tells that the search is running, or its result.
    fn news(&self) -> String {
        if self.is_running {
            "Searching…".to_owned()
        } else {
            self.sentence()
        }
    }

    /// Describes progress and result.
    fn sentence(&self) -> String {
        let matches = format::plural(self.matches.len() as u64, "match", "matches");
        let searched = format::count(self.searched);
        match (self.is_running, &self.next) {
            (false, None) => format!(
                "{matches} in {}",
                format::plural(self.searched, "key", "keys")
            ),
            _ => format!(
                "{matches} in {searched} of {} keys",
                format::count(self.total)
            ),
        }
    }
}

/// Search in progress.
#[derive(Clone, Copy)]
struct Search {
    auth: AuthContext,
    question: Memo<KeysUrl>,
    state: RwSignal<SearchState>,
    /// Number of the newest run. Answers to older ones are dropped.
    run: StoredValue<u32>,
}

impl Search {
    /// Asks for parts until there are enough further matches.
    fn go_on(self) {
        let this = self.run.with_value(|run| run.wrapping_add(1));
        self.run.set_value(this);
        let question = self.question.get_untracked();
        self.state.update(|state| {
            state.is_running = true;
            state.failure = None;
        });

        let wanted = self.state.with_untracked(|state| state.matches.len()) + MATCHES_SHOWN;
        spawn_local(async move {
            loop {
                let next = self.state.try_with_untracked(|state| state.next.clone());
                let answer = match self.auth.check_read(&question.prefix) {
                    Ok(()) => requests::search(&question, next.flatten()).await,
                    Err(refused) => Err(refused),
                };

                // `None` if the page no longer exists.
                if self.run.try_get_value() != Some(this) {
                    return;
                }

                let is_wanted = self.state.try_update(|state| state.add(answer, wanted));
                if is_wanted != Some(true) {
                    return;
                }
            }
        });
    }

    fn stop(self) {
        self.run.update_value(|run| *run = run.wrapping_add(1));
        self.state.update(|state| state.is_running = false);
    }
}

/// Matches of the search in the address, with its progress.
#[component]
pub(super) fn SearchResults() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let search = Search {
        auth: use_auth(),
        question: Memo::new(move |_| shown.address.with(KeysUrl::closed)),
        state: RwSignal::default(),
        run: StoredValue::new(0),
    };
    let state = search.state;
    let again = RwSignal::new(0);
    Effect::new(move || {
        search.question.track();
        shown.again.track();
        again.track();
        state.set(SearchState::default());
        search.go_on();
    });

    let rows = move || {
        state.with(|state| {
            let rows = state.matches.iter();
            rows.map(|row| key_row(shown.address, &[], row))
                .collect_view()
        })
    };

    let failure = Memo::new(move |_| state.with(|state| state.failure.clone()));
    let newest = move || {
        shown
            .address
            .with_untracked(|address| address.newest().href())
    };

    let failed = move || {
        failure
            .get()
            .map(|failure| view! { <ErrorView failure again newest=newest()/> })
    };
    let close = move || shown.address.with(|address| address.listing().href());

    view! {
        <div class="card listing">
            <KeyTable>{rows}</KeyTable>
            {failed}
            <footer>
                <progress
                    aria-label="Searched keys"
                    max=move || state.with(|state| state.total.max(1))
                    prop:value=move || state.with(|state| state.searched as f64)
                ></progress>
                // Screen readers read begin and end only, not each step.
                <span class="quiet" role="status">{move || state.with(SearchState::news)}</span>
                <span class="quiet">
                    {move || state.with(|state| state.is_running.then(|| state.sentence()))}
                </span>
                <span class="spring"></span>
                {move || button(search)}
                <a href=close class="button">"Close search"</a>
            </footer>
        </div>
    }
    .into_any()
}

/// Button that stops a running search, or continues one.
fn button(search: Search) -> Option<AnyView> {
    let (is_running, is_open) = search
        .state
        .with(|state| (state.is_running, state.next.is_some()));
    match (is_running, is_open) {
        (true, _) => {
            Some(view! { <button on:click=move |_| search.stop()>"Stop"</button> }.into_any())
        }
        (false, true) => {
            Some(view! { <button on:click=move |_| search.go_on()>"Search on"</button> }.into_any())
        }
        (false, false) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(matches: usize, next: Option<&str>) -> Result<KeySearchPage, ApiError> {
        Ok(KeySearchPage {
            revision: 7,
            matches: vec![KeySummary::default(); matches],
            searched: 1000,
            total: None,
            next_cursor: next.map(str::to_owned),
        })
    }

    #[test]
    fn a_search_goes_on_until_there_are_enough_matches_or_no_more_keys() {
        let mut state = SearchState {
            total: 3000,
            ..SearchState::default()
        };
        assert!(state.add(part(60, Some("a")), 100));
        assert_eq!(state.next, Some(("a".into(), 7)));
        assert!(!state.add(part(60, Some("b")), 100));
        assert_eq!(state.sentence(), "120 matches in 2,000 of 3,000 keys");
        assert!(!state.add(part(0, None), 200));
        assert_eq!(state.sentence(), "120 matches in 3,000 keys");
    }

    #[test]
    fn a_failed_part_can_be_asked_for_again() {
        let mut state = SearchState::default();
        state.add(part(1, Some("a")), 100);
        let failure = ApiError {
            code: None,
            message: String::new(),
            request_id: None,
        };
        assert!(!state.add(Err(failure), 100));
        assert_eq!(state.next, Some(("a".into(), 7)));
    }
}
