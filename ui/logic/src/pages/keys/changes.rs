//! Texts and selections of the Changes page, and of the Overview's list of changes.

use kvorum_admin_api::changes::{ChangeEntry, ChangeList, RevisionRange, common_folder};
use kvorum_admin_api::format;

use crate::keys_url::KeysUrl;
use crate::text::bytes;

/// Number of keys up to which the selection follows an entry that grows.
const FOLLOWED_KEYS_MAX: u64 = 50;

/// Returns the folder whose name the keys under `prefix` are shown without.
pub fn parent(prefix: &[u8]) -> &[u8] {
    common_folder(prefix, prefix)
}

/// Returns the URL of a key's history.
pub fn history_href(key: &[u8]) -> String {
    let url = KeysUrl {
        history: true,
        ..KeysUrl::default().under(parent(key)).open(key)
    };
    url.href()
}

/// Returns the heading of an entry, such as `deploy changed 4 keys`.
pub fn title(entry: &ChangeEntry) -> String {
    let mut counts = entry.counts();
    let verb = match (counts.next(), counts.next()) {
        (Some((_, verb)), None) => verb,
        _ => "changed",
    };
    if entry.object.is_some() {
        return format!("{} {verb}", entry.describe_keys(b"", bytes::escaped));
    }

    let more = if entry.is_partial { "at least " } else { "" };
    let keys = format::plural(entry.key_count(), "key", "keys");
    format!("{} {verb} {more}{keys}", entry.author)
}

/// Returns the revisions of the row that a selection stands for: the one that ends with it, or else the one into which it
/// has grown, as a deployment in progress does. Without such a row, the selection stays as it is.
pub fn follow_selection(
    selected: Vec<RevisionRange>,
    entries: &[ChangeEntry],
) -> Vec<RevisionRange> {
    let Some((first, last)) = selected.first().zip(selected.last()) else {
        return selected;
    };

    let same = entries
        .iter()
        .find(|entry| entry.last_revision == last.last);
    let grown = entries.iter().find(|entry| {
        entry.first_revision == first.first
            && entry.last_revision > last.last
            && entry.key_count() <= FOLLOWED_KEYS_MAX
    });
    same.or(grown).map_or(selected, ChangeEntry::revisions)
}

/// Continues a new first page with the older entries of the `known` list, so that the backups are not searched again.
/// Returns `false` if the page does not reach the backups, or the two would not fit together exactly.
pub fn keep_searched(page: &mut ChangeList, known: ChangeList) -> bool {
    let Some(next) = page.next.filter(|_| page.past.is_in_backups) else {
        return false;
    };
    let is_split = |entry: &ChangeEntry| entry.first_revision < next && next <= entry.last_revision;
    let is_connected = (known.next.unwrap_or(0)..=known.revision + 1).contains(&next);
    if !is_connected || known.entries.iter().any(is_split) {
        return false;
    }

    let older = known.entries.into_iter();
    page.entries
        .extend(older.filter(|entry| entry.last_revision < next));
    (page.next, page.past) = (known.next, known.past);
    true
}

/// Returns up to `limit` entries, newest first. Each user's latest one takes precedence, so that a busy user hides no other.
pub fn highlights(entries: &[ChangeEntry], limit: usize) -> Vec<ChangeEntry> {
    let is_repeated = |position: &usize| {
        let mut newer = entries[..*position].iter();
        newer.any(|newer| newer.author == entries[*position].author)
    };

    let mut positions: Vec<usize> = (0..entries.len()).collect();
    positions.sort_by_key(is_repeated);
    positions.truncate(limit);
    positions.sort();
    positions
        .iter()
        .map(|position| entries[*position].clone())
        .collect()
}

/// Returns where the search for the [`highlights`] continues, if older pages may have other users' changes that the `known`
/// list lacks.
pub fn next_page(list: &ChangeList, known: Option<&ChangeList>, limit: usize) -> Option<i64> {
    let mut authors = Vec::new();
    for entry in &list.entries {
        if !authors.contains(&&entry.author) {
            authors.push(&entry.author);
        }
    }

    let known_revision = known.map_or(0, |known| known.revision);
    list.next
        .filter(|next| authors.len() < limit && *next > known_revision + 1)
}

/// Adds the `known` changes that the pages of a list no longer reach, because busy keys have filled them, and keeps the
/// [`highlights`] of both.
pub fn keep_highlights(list: &mut ChangeList, known: Option<ChangeList>, limit: usize) {
    let is_new_author = |known: &ChangeEntry| {
        list.entries
            .iter()
            .all(|entry| entry.author != known.author)
    };
    let mut older = known.map(|known| known.entries).unwrap_or_default();
    older.retain(|known| known.last_revision <= list.revision && is_new_author(known));

    list.entries.append(&mut older);
    list.entries
        .sort_by_key(|entry| std::cmp::Reverse(entry.last_revision));
    list.entries = highlights(&list.entries, limit);
}

/// Returns what changes constantly and how often, such as `heartbeat` and `changes every 25 s`.
pub fn describe_constant(list: &ChangeList, parent: &[u8]) -> Option<(String, String)> {
    let first = list.constant_keys.first()?;
    let name = bytes::escaped(bytes::last_segment(&first.key.bytes(), parent));

    Some(match list.constant_count {
        1 => (name, first.describe_rate()),
        all => (
            name,
            format!("and {} more change constantly", format::count(all - 1)),
        ),
    })
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{ByteString, ChangeAuthor};

    use super::*;

    fn entry(user: &str, revision: i64, keys: &[&str]) -> ChangeEntry {
        let (first, last) = (keys[0].as_bytes(), keys[keys.len() - 1].as_bytes());
        ChangeEntry {
            author: ChangeAuthor::Client {
                user: Some(user.to_owned()),
            },
            first_revision: revision,
            last_revision: revision,
            first_unix_ms: None,
            last_unix_ms: None,
            changed: keys.len() as u64,
            added: 0,
            deleted: 0,
            keys: keys
                .iter()
                .map(|key| ByteString::new(key.as_bytes()))
                .collect(),
            folder: ByteString::new(common_folder(first, last)),
            is_partial: false,
            object: None,
        }
    }

    #[test]
    fn selection_is_always_a_whole_row() {
        let row = ChangeEntry {
            first_revision: 5,
            ..entry("ada", 9, &["a"])
        };
        for (selected, followed) in [("9", "5-9"), ("5-7", "5-9"), ("2-3", "2-3")] {
            let selected = RevisionRange::parse_list(selected).expect("valid");
            let revisions = follow_selection(selected, std::slice::from_ref(&row));
            assert_eq!(RevisionRange::format_list(&revisions), followed);
        }
    }

    #[test]
    fn live_update_keeps_the_entries_of_the_backups_unless_it_would_hide_changes() {
        let list = |revisions: &[i64], next| {
            let mut list = ChangeList {
                revision: revisions[0],
                entries: Vec::from_iter(revisions.iter().map(|at| entry("ada", *at, &["a"]))),
                next: Some(next),
                ..ChangeList::default()
            };
            list.past.is_in_backups = true;
            list
        };
        let known = list(&[90, 70, 20], 10);

        let mut page = list(&[95, 90], 80);
        assert!(keep_searched(&mut page, known.clone()));
        assert_eq!(page, list(&[95, 90, 70, 20], 10));

        // The revisions from 91 to 99 have been compacted before the list had them.
        assert!(!keep_searched(&mut list(&[120], 100), known));
    }

    #[test]
    fn busy_user_hides_no_other() {
        let entries = [("cron", 9), ("cron", 8), ("cron", 7), ("ada", 6)]
            .map(|(user, revision)| entry(user, revision, &["a"]));

        let shown = highlights(&entries, 3);
        assert!(shown.iter().map(|entry| entry.last_revision).eq([9, 8, 6]));
    }

    #[test]
    fn busy_user_displaces_no_other_from_the_highlights() {
        let page = |user, revision, next| ChangeList {
            revision,
            entries: vec![entry(user, revision, &["a"])],
            next: Some(next),
            ..ChangeList::default()
        };
        let (known, mut list) = (page("ada", 100, 50), page("job", 9000, 7000));

        assert_eq!(next_page(&list, Some(&known), 5), Some(7000));
        assert_eq!(next_page(&page("job", 9000, 90), Some(&known), 5), None);

        keep_highlights(&mut list, Some(known), 5);
        let revisions = list.entries.iter().map(|entry| entry.last_revision);
        assert_eq!(Vec::from_iter(revisions), [9000, 100]);
    }
}
