//! Keys page: the state of its listing, and the logic of its panels.

pub mod bulk;
pub mod changes;
pub mod jump_controls;
pub mod listing;
pub mod past_sources;
pub mod plan;
pub mod prefix_panel;
pub mod rows;
pub mod search;
pub mod watchers;

use kvorum_admin_api::KeyListing;

use crate::async_value::AsyncValue;

/// Display state of the listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListingState {
    Loading,
    Failed,
    Empty,
    Loaded,
}

impl ListingState {
    /// An empty page means that there are no keys only if it is both the first and the last page.
    pub fn of(fetched: &AsyncValue<KeyListing>, is_first_page: bool) -> Self {
        match (&fetched.value, &fetched.failure) {
            (Some(listed), _) if is_first_page && is_exhausted(listed) => Self::Empty,
            (Some(_), _) => Self::Loaded,
            (None, None) => Self::Loading,
            (None, Some(_)) => Self::Failed,
        }
    }
}

fn is_exhausted(page: &KeyListing) -> bool {
    page.folders.is_empty() && page.keys.is_empty() && page.next_cursor.is_none()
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
