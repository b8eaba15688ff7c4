//! State of the selected key, which the panels share.
//!
//! A value may be large, so it is read again only once the key has changed after it. Revealing a masked value is audited
//! and covers one version, so a change masks it again.

use crate::keys_url::KeysUrl;

/// What the user has done about a masked value. It is not in the URL, so that opening a link reveals nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reveal {
    #[default]
    Masked,
    Revealed,
    /// Masked again, because the revealed value was replaced.
    Outdated,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectedKey {
    key: Option<Vec<u8>>,
    /// False in the editor, and for an earlier version.
    shows_latest: bool,
    reveal: Reveal,
    /// Revision of the store at which the displayed value was read; `None` while it is being read.
    read_at: Option<i64>,
    /// Revision of the key's latest change; 0 if none is known.
    pub last_change: i64,
    /// Increases when the value must be read again.
    pub reloads: u32,
}

impl SelectedKey {
    pub fn navigate(&mut self, url: &KeysUrl) {
        if url.key != self.key {
            *self = Self {
                key: url.key.clone(),
                reloads: self.reloads,
                ..Self::default()
            };
        }

        let shows_latest = !url.edit && url.key_revision().is_none();
        if shows_latest != self.shows_latest {
            self.shows_latest = shows_latest;
            self.read_at = None;
        }
    }

    /// Returns the state of the key that `url` selects, which may be ahead of [`Self::navigate`].
    pub fn reveal(&self, url: &KeysUrl) -> Reveal {
        if url.key == self.key {
            self.reveal
        } else {
            Reveal::Masked
        }
    }

    pub fn set_reveal(&mut self, reveal: Reveal) {
        self.reveal = reveal;
        self.read_at = None;
    }

    /// Records that the displayed value of `key` was read at this revision of the store.
    pub fn value_read(&mut self, key: &[u8], revision: i64) {
        if self.key.as_deref() == Some(key) {
            self.read_at = self.read_at.max(Some(revision));
            self.drop_stale_value();
        }
    }

    /// Records the latest change of `key` that the history had at the revision `current`.
    pub fn history_read(&mut self, key: &[u8], last_change: Option<i64>, current: i64) {
        if self.key.as_deref() != Some(key) {
            return;
        }

        // A history disappears when the key is deleted and compacted.
        let vanished = (self.last_change > 0).then_some(current);
        self.last_change = last_change.or(vanished).unwrap_or(0);
        self.drop_stale_value();
    }

    fn drop_stale_value(&mut self) {
        if !self.shows_latest
            || self
                .read_at
                .is_none_or(|read_at| read_at >= self.last_change)
        {
            return;
        }

        self.read_at = None;
        self.reloads += 1;
        if self.reveal == Reveal::Revealed {
            self.reveal = Reveal::Outdated;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"vault/password";

    /// Returns the state after the value of revision 5 was revealed at this URL.
    fn revealed(url: &KeysUrl) -> SelectedKey {
        let mut selected = SelectedKey::default();
        selected.navigate(url);
        selected.history_read(KEY, Some(5), 7);
        selected.set_reveal(Reveal::Revealed);
        selected.value_read(KEY, 7);
        selected
    }

    #[test]
    fn change_masks_a_revealed_value() {
        let url = KeysUrl::default().open(KEY);
        for last_change in [Some(8), None] {
            let mut selected = revealed(&url);
            selected.history_read(b"other", Some(8), 8);
            assert_eq!(
                (selected.reveal(&url), selected.reloads),
                (Reveal::Revealed, 0)
            );

            selected.history_read(KEY, last_change, 9);
            assert_eq!(
                (selected.reveal(&url), selected.reloads),
                (Reveal::Outdated, 1)
            );
        }
    }

    #[test]
    fn change_leaves_the_editor_and_an_old_version_alone() {
        let url = KeysUrl::default().open(KEY);
        let old = KeysUrl {
            at: Some(5),
            ..url.clone()
        };

        for url in [url.editing(), old] {
            let mut selected = revealed(&url);
            selected.history_read(KEY, Some(8), 8);
            assert_eq!(
                (selected.reveal(&url), selected.reloads),
                (Reveal::Revealed, 0)
            );
        }
    }

    #[test]
    fn own_edit_stays_revealed() {
        let url = KeysUrl::default().open(KEY);
        let mut selected = revealed(&url);
        selected.navigate(&url.editing());
        selected.navigate(&url);
        selected.history_read(KEY, Some(8), 8);
        selected.value_read(KEY, 8);

        assert_eq!(selected.reveal(&url), Reveal::Revealed);
    }

    #[test]
    fn another_key_is_masked_at_once() {
        let (url, other) = (
            KeysUrl::default().open(KEY),
            KeysUrl::default().open(b"other"),
        );
        let mut selected = revealed(&url);
        assert_eq!(selected.reveal(&other), Reveal::Masked);

        selected.navigate(&other);
        selected.navigate(&url);
        assert_eq!(selected.reveal(&url), Reveal::Masked);
    }

    #[test]
    fn value_that_arrives_after_a_later_change_is_read_again() {
        let mut selected = SelectedKey::default();
        selected.navigate(&KeysUrl::default().open(KEY));
        selected.history_read(KEY, Some(6), 6);
        selected.value_read(KEY, 5);
        selected.value_read(KEY, 6);

        assert_eq!(selected.reloads, 1);
    }
}
