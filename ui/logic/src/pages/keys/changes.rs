//! Texts and selections of the Changes page, and of the Overview's list of changes.

use kvorum_admin_api::changes::{ChangeEntry, ChangeList, common_folder};
use kvorum_admin_api::format;

use crate::keys_url::KeysUrl;
use crate::sort::{sort_by, sort_by_key};
use crate::text::bytes;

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
    let more = if entry.is_partial { "at least " } else { "" };
    let keys = format::plural(entry.key_count(), "key", "keys");
    format!("{} {verb} {more}{keys}", entry.author)
}

/// Returns up to `limit` entries, newest first. Each user's latest one takes precedence, so that a busy user hides no other.
pub fn highlights(entries: &[ChangeEntry], limit: usize) -> Vec<ChangeEntry> {
    let is_repeated = |position: &usize| {
        let mut newer = entries[..*position].iter();
        newer.any(|newer| newer.author == entries[*position].author)
    };

    let mut positions: Vec<usize> = (0..entries.len()).collect();
    sort_by_key(&mut positions, is_repeated);
    positions.truncate(limit);
    sort_by(&mut positions, usize::cmp);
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
    sort_by_key(&mut list.entries, |entry| {
        std::cmp::Reverse(entry.last_revision)
    });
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
