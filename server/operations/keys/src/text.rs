//! Keys and names in reports and in the audit log.

use kvorum_admin_api::ByteString;

/// Total length of the keys in one list of a report from which no more are named, in bytes. A key can have megabytes, and
/// takes up to seven times its length in JSON.
pub(crate) const NAMED_KEY_BYTES: usize = 128 * 1024;

/// Returns how many of the keys with these lengths a report names. That includes the first one, however long it is.
pub(crate) fn named_count(key_bytes: impl IntoIterator<Item = usize>) -> usize {
    let mut total_bytes = 0;
    let has_room = |bytes: &usize| {
        let has_room = total_bytes < NAMED_KEY_BYTES;
        total_bytes += bytes;
        has_room
    };
    key_bytes.into_iter().take_while(has_room).count()
}

/// Length at which a report cuts off a key that it names only for a reader, in bytes.
pub(crate) const SHOWN_KEY_BYTES: usize = 512;

/// Returns a key for a reader. A long one is cut off, and ends with an ellipsis.
pub(crate) fn shortened(key: &[u8]) -> ByteString {
    let ellipsis = if key.len() > SHOWN_KEY_BYTES {
        "…"
    } else {
        ""
    };
    ByteString::new(&[truncate_utf8(key, SHOWN_KEY_BYTES), ellipsis.as_bytes()].concat())
}

/// Returns at most the first `limit` bytes, without splitting a UTF-8 character.
#[must_use]
pub fn truncate_utf8(bytes: &[u8], limit: usize) -> &[u8] {
    let Some(head) = bytes.get(..limit) else {
        return bytes;
    };
    match std::str::from_utf8(head) {
        // An error without a length means that the input ends inside a character.
        Err(error) if error.error_len().is_none() => &head[..error.valid_up_to()],
        _ => head,
    }
}

/// Maximum length of a key in the audit log, in characters.
const RECORDED_CHARS: usize = 200;

/// Quotes and escapes a key or name for the audit log.
#[must_use]
pub fn quote(key: &[u8]) -> String {
    let key = truncate_utf8(key, RECORDED_CHARS * char::MAX_LEN_UTF8);
    let escaped = match std::str::from_utf8(key) {
        Ok(text) => format!("{text:?}"),
        Err(_) => key.escape_ascii().to_string(),
    };
    escaped.chars().take(RECORDED_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::truncate_utf8;

    #[test]
    fn truncates_at_character_boundary() {
        let text = "aé".as_bytes();
        assert_eq!(truncate_utf8(text, 2), b"a");
        assert_eq!(truncate_utf8(text, 3), text);
        assert_eq!(truncate_utf8(text, 99), text);
    }

    #[test]
    fn truncates_binary_data_at_limit() {
        assert_eq!(truncate_utf8(&[0xff, 0xfe, 0xfd], 2), [0xff, 0xfe]);
    }
}
