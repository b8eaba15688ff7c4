//! Description of the keys under a prefix.

use kvorum_admin_api::{KeyOutline, format};

use crate::text::bytes;

/// Summarizes the key count and range.
pub fn describe(outline: &KeyOutline) -> String {
    let (Some(first), Some(last)) = (&outline.first, &outline.last) else {
        return "No keys.".to_owned();
    };

    let keys = format::plural(outline.lines, "key", "keys");
    let revision = format::signed(outline.revision);
    let first = bytes::escaped(&first.bytes());
    let last = bytes::escaped(&last.bytes());
    let leased = match outline.leased {
        0 => String::new(),
        leased => format!(" {} with a lease.", format::plural(leased, "key", "keys")),
    };
    match outline.lines {
        1 => format!("1 key at revision {revision}: {first}.{leased}"),
        _ => format!("{keys} at revision {revision}, from {first} to {last}.{leased}"),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::ByteString;

    use super::*;

    #[test]
    fn describes_key_count_and_range() {
        assert_eq!(describe(&KeyOutline::default()), "No keys.");
        let key = |name: &[u8]| Some(ByteString::new(name));
        let outline = KeyOutline {
            revision: 1234,
            lines: 2000,
            leased: 1,
            first: key(b"a"),
            last: key(b"b\xff"),
            ..KeyOutline::default()
        };
        let text = "2,000 keys at revision 1,234, from a to b\\xff. 1 key with a lease.";
        assert_eq!(describe(&outline), text);
    }
}
