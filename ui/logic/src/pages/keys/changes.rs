//! Texts and selections of the Changes page, and of the Overview's list of changes.

use kvorum_admin_api::changes::{ChangeEntry, ChangeList, common_folder};
use kvorum_admin_api::format;

use crate::keys_url::KeysUrl;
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
    positions.sort_by_key(is_repeated);
    positions.truncate(limit);
    positions.sort_unstable();
    positions
        .iter()
        .map(|position| entries[*position].clone())
        .collect()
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
        }
    }

    #[test]
    fn busy_user_hides_no_other() {
        let entries = [("cron", 9), ("cron", 8), ("cron", 7), ("ada", 6)]
            .map(|(user, revision)| entry(user, revision, &["a"]));

        let shown = highlights(&entries, 3);
        assert!(shown.iter().map(|entry| entry.last_revision).eq([9, 8, 6]));
    }
}
