//! Progress of a substring search that takes several requests.

use kvorum_admin_api::{KeySearchPage, KeySummary, format};

use crate::api::ApiError;

/// Matches and progress of a search.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SearchState {
    pub matches: Vec<KeySummary>,
    pub searched: u64,
    pub total: u64,
    /// Cursor and revision of the next page. `None` before the first page and after the last.
    pub next: Option<(String, i64)>,
    pub is_running: bool,
    pub failure: Option<ApiError>,
}

impl SearchState {
    /// Adds a page of results. Returns `true` if the search should continue.
    pub fn add(&mut self, result: Result<KeySearchPage, ApiError>, match_limit: usize) -> bool {
        match result {
            Ok(page) => {
                self.matches.extend(page.matches);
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
