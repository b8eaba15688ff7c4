//! Parent folder and position of one page of the key listing.

use kvorum_admin_api::backups::BackupListing;
use kvorum_admin_api::{ByteString, CommonPrefix, KeyListing, format};

use crate::keys_url::KeysUrl;

/// Returns the folder prefix to strip from each row. The flat view shows full keys.
pub fn parent_of(url: &KeysUrl, prefix: &[u8]) -> Vec<u8> {
    let folder_end = prefix
        .iter()
        .rposition(|byte| *byte == crate::keys_url::DELIMITER);
    match folder_end {
        Some(end) if !url.flat => prefix[..=end].to_vec(),
        _ => Vec::new(),
    }
}

/// Describes the page's position. A page can be empty even though more follow, because deleted keys are skipped.
pub fn describe_position(page: &KeyListing, position: Option<u64>) -> String {
    let lines = (page.folders.len() + page.keys.len()) as u64;
    let keys = format::plural(page.count, "key", "keys");
    let lines = match (lines, position) {
        (0, _) if page.next_cursor.is_some() => "Only deleted keys in this range".to_owned(),
        (0, _) => "No more keys".to_owned(),
        (_, Some(before)) => {
            let from = format::count(before + 1);
            let to = format::count(before + lines);
            format!("Rows {from} to {to}")
        }
        (_, None) => format::plural(lines, "row", "rows"),
    };

    format!("{lines} · {keys} under this prefix")
}

/// Converts a page of a backup at `revision`. The result counts only the keys of that page.
pub fn from_backup(prefix: &[u8], revision: i64, page: BackupListing) -> KeyListing {
    let mut listing = KeyListing {
        prefix: ByteString::new(prefix),
        revision,
        next_cursor: page.next_cursor,
        ..KeyListing::default()
    };

    for entry in page.entries.into_iter().filter(|entry| entry.keys > 0) {
        listing.count += entry.keys;
        if entry.is_folder {
            listing.folders.push(CommonPrefix {
                prefix: entry.key,
                count: entry.keys,
            });
        } else {
            listing.keys.extend(entry.summary);
        }
    }
    listing
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::KeySummary;

    use super::*;

    #[test]
    fn describes_page_position() {
        let listed = |lines: usize, next: Option<&str>| KeyListing {
            keys: vec![KeySummary::default(); lines],
            count: 7,
            next_cursor: next.map(str::to_owned),
            ..KeyListing::default()
        };
        let first = describe_position(&listed(2, None), Some(0));
        assert_eq!(first, "Rows 1 to 2 · 7 keys under this prefix");

        let describe_position = |lines, next| describe_position(&listed(lines, next), Some(100));
        assert!(describe_position(2, None).starts_with("Rows 101 to 102"));
        assert!(describe_position(0, Some("YQ")).starts_with("Only deleted keys in this range"));
        assert!(describe_position(0, None).starts_with("No more keys"));
    }

    #[test]
    fn strips_only_complete_folders() {
        let url = KeysUrl::default();
        assert_eq!(parent_of(&url, b"app/con"), b"app/");
        assert_eq!(parent_of(&url, b"con"), b"");
        assert_eq!(parent_of(&KeysUrl { flat: true, ..url }, b"app/con"), b"");
    }
}
