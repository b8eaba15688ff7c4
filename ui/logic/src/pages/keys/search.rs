//! Progress of a substring search that takes several requests.

use kvorum_admin_api::{KeySearchPage, KeySummary, format};

use super::follow::Watched;
use crate::api::ApiError;
use crate::keys_url::KeysUrl;

/// Matches and progress of a search.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SearchState {
    pub matches: Vec<KeySummary>,
    pub searched: u64,
    pub total: u64,
    /// Cursor and revision of the next page. `None` before the first page and after the last.
    pub next: Option<(String, i64)>,
    /// Revision at which the keys are searched; `None` before the first page.
    pub revision: Option<i64>,
    pub is_running: bool,
    /// True while a search of a later revision is running, whose result will replace this one.
    pub is_repeating: bool,
    /// True if the user has stopped it. It is then not repeated.
    pub is_stopped: bool,
    pub failure: Option<ApiError>,
}

impl SearchState {
    /// Adds a page of results. Returns `true` if the search should continue.
    pub fn add(&mut self, result: Result<KeySearchPage, ApiError>, match_limit: usize) -> bool {
        match result {
            Ok(page) => {
                self.matches.extend(page.matches);
                self.revision = Some(page.revision);
                self.searched += page.searched;
                self.total = page.total.unwrap_or(self.total);
                self.next = page.next_cursor.map(|cursor| (cursor, page.revision));
            }
            Err(failure) => self.failure = Some(failure),
        }

        let has_more = self.failure.is_none() && self.next.is_some();
        self.is_running = has_more && self.matches.len() < match_limit;
        self.is_running
    }

    /// Returns the keys whose change repeats the search, if it follows the store and is idle.
    pub fn watched(&self, url: &KeysUrl) -> Option<Watched> {
        let is_idle = !self.is_running && !self.is_repeating && !self.is_stopped;
        (url.is_live() && is_idle).then(|| Watched {
            prefix: url.prefix.clone(),
            is_shallow: false,
            revision: self.revision,
        })
    }

    /// Returns the status text for screen readers.
    pub fn status(&self) -> String {
        if self.is_running {
            "Searching…".to_owned()
        } else {
            self.describe()
        }
    }

    /// Describes progress and result.
    pub fn describe(&self) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn page(matches: usize, next: Option<&str>) -> Result<KeySearchPage, ApiError> {
        Ok(KeySearchPage {
            revision: 7,
            matches: vec![KeySummary::default(); matches],
            searched: 1000,
            total: None,
            next_cursor: next.map(str::to_owned),
        })
    }

    #[test]
    fn continues_until_enough_matches_or_end() {
        let mut state = SearchState {
            total: 3000,
            ..SearchState::default()
        };
        assert!(state.add(page(60, Some("a")), 100));
        assert_eq!(state.next, Some(("a".into(), 7)));
        assert!(!state.add(page(60, Some("b")), 100));
        assert_eq!(state.describe(), "120 matches in 2,000 of 3,000 keys");
        assert!(!state.add(page(0, None), 200));
        assert_eq!(state.describe(), "120 matches in 3,000 keys");
    }

    #[test]
    fn follows_the_store_once_it_has_ended() {
        let (mut state, url) = (SearchState::default(), KeysUrl::default());
        state.add(page(1, Some("a")), 100);
        assert_eq!(state.watched(&url), None);

        state.add(page(1, None), 100);
        assert_eq!(state.watched(&url).and_then(|keys| keys.revision), Some(7));
        state.is_stopped = true;
        assert_eq!(state.watched(&url), None);
    }

    #[test]
    fn failed_page_keeps_cursor() {
        let mut state = SearchState::default();
        state.add(page(1, Some("a")), 100);
        let failure = ApiError {
            code: None,
            message: String::new(),
            request_id: None,
        };
        assert!(!state.add(Err(failure), 100));
        assert_eq!(state.next, Some(("a".into(), 7)));
    }
}
