//! Keys page: its state, and the logic of its panels.
//!
//! Each view [follows](follow) the keys that it shows. The panels share the [selected key](selected_key).

pub mod bulk;
pub mod changes;
pub mod deletion;
pub mod editor;
pub mod follow;
pub mod jump_controls;
pub mod kubernetes;
pub mod listing;
pub mod past_sources;
pub mod plan;
pub mod prefix_panel;
pub mod rows;
pub mod search;
pub mod selected_key;
pub mod watchers;

use kvorum_admin_api::KeyListing;

use crate::keys_url::KeysUrl;

/// Side panel next to the listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenPanel {
    Key,
    BackupKey,
    Editor,
    /// Bulk actions for all keys under the prefix.
    Prefix,
}

impl OpenPanel {
    pub fn of(url: &KeysUrl) -> Option<Self> {
        match url.key {
            _ if url.edit => Some(Self::Editor),
            Some(_) if url.backup.is_some() => Some(Self::BackupKey),
            Some(_) => Some(Self::Key),
            None => url.bulk_actions.then_some(Self::Prefix),
        }
    }
}

/// Display state of the listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListingState {
    Loading,
    Failed,
    Empty,
    Loaded,
}

impl ListingState {
    /// `listed` is `None` after an error. An empty page means that there are no keys only if it is both the first and the last page.
    ///
    /// `is_outdated` says that `listed` is the result for a previous URL, or is missing. Its rows may stay, dimmed, but neither its lack
    /// of keys nor its error says anything about this one.
    pub fn of(listed: Option<&KeyListing>, is_first_page: bool, is_outdated: bool) -> Self {
        match listed {
            _ if is_outdated && listed.is_none_or(is_exhausted) => Self::Loading,
            Some(listed) if is_first_page && is_exhausted(listed) => Self::Empty,
            Some(_) => Self::Loaded,
            None => Self::Failed,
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

    #[test]
    fn keeps_listing_visible_while_reloading() {
        let page = KeyListing {
            keys: vec![KeySummary::default()],
            ..KeyListing::default()
        };

        assert_eq!(
            ListingState::of(Some(&page), true, true),
            ListingState::Loaded
        );
    }

    #[test]
    fn distinguishes_empty_from_loading() {
        assert_eq!(ListingState::of(None, true, true), ListingState::Loading);
        assert_eq!(ListingState::of(None, true, false), ListingState::Failed);
        let empty = KeyListing::default();
        assert_eq!(
            ListingState::of(Some(&empty), true, false),
            ListingState::Empty
        );
        assert_eq!(
            ListingState::of(Some(&empty), true, true),
            ListingState::Loading
        );
    }

    #[test]
    fn empty_page_with_neighbors_is_not_empty_listing() {
        assert_eq!(
            ListingState::of(Some(&KeyListing::default()), false, false),
            ListingState::Loaded
        );

        let with_next_page = KeyListing {
            next_cursor: Some("YQ".into()),
            ..KeyListing::default()
        };
        assert_eq!(
            ListingState::of(Some(&with_next_page), true, false),
            ListingState::Loaded
        );
    }
}
