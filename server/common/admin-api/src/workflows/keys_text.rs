//! Key ranges and permissions for a person to read.

use crate::{ByteString, GrantedAccess, KeyPermission, KeyRange};

/// Returns the prefix whose keys are exactly this range; an empty one for all keys.
pub(super) fn prefix_of(keys: &KeyRange) -> Option<Vec<u8>> {
    let (key, end) = (keys.key.bytes(), keys.range_end.as_ref()?.bytes());
    if end == [0] {
        return (key.is_empty() || key == [0]).then(Vec::new);
    }

    let ((key_last, key_head), (end_last, end_head)) = key.split_last().zip(end.split_last())?;
    (key_head == end_head && key_last.checked_add(1) == Some(*end_last)).then_some(key)
}

/// Describes a range as a prefix, as `all keys`, or by its bounds.
#[must_use]
pub fn describe_keys(keys: &KeyRange) -> String {
    let text = |bytes: Vec<u8>| {
        String::from_utf8(bytes).unwrap_or_else(|error| error.as_bytes().escape_ascii().to_string())
    };
    let key = text(keys.key.bytes());

    match (
        prefix_of(keys),
        keys.range_end.as_ref().map(ByteString::bytes),
    ) {
        (Some(prefix), _) if prefix.is_empty() => "all keys".to_owned(),
        (Some(_), _) => key,
        (None, None) => format!("key {key}"),
        (None, Some(end)) if end == [0] => format!("keys from {key}"),
        (None, Some(end)) => format!("keys from {key} to {}", text(end)),
    }
}

/// Describes a permission, such as `read key config` or `write prefix /jobs/`. Clients choose the keys, so control
/// characters are escaped.
#[must_use]
pub fn describe_permission(KeyPermission { keys, access }: &KeyPermission) -> String {
    let verb = if *access == GrantedAccess::Read {
        "read"
    } else {
        "write"
    };
    let is_prefix = prefix_of(keys).is_some_and(|prefix| !prefix.is_empty());
    let kind = if is_prefix { "prefix " } else { "" };
    format!("{verb} {kind}{}", describe_keys(keys).escape_debug())
}
