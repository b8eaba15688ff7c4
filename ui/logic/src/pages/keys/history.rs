//! Summary of a change in a key's history.

use kvorum_admin_api::{ByteString, KeySummary};

use crate::text::bytes;
use crate::text::value_format::{self, TokenKind};

/// Names the fields that differ between two JSON values, if the previews hold both in full.
pub fn changed_fields(before: &KeySummary, after: &KeySummary) -> Option<String> {
    let (before, after) = json_fields(&before.preview).zip(json_fields(&after.preview))?;

    let mut names = Vec::new();
    for field in after.iter().chain(&before) {
        let name = field.0.trim_matches('"');
        if before.contains(field) != after.contains(field) && !names.contains(&name) {
            names.push(name);
        }
    }
    (!names.is_empty()).then(|| bytes::escaped(names.join(", ").as_bytes()))
}

/// Returns each name in a JSON value with the scalars that follow it, or `None` if the value is not complete JSON.
pub(super) fn json_fields(value: &ByteString) -> Option<Vec<(String, String)>> {
    let text = String::from_utf8(value.bytes())
        .ok()
        .filter(|text| value_format::is_json(text.as_bytes()))?;

    let mut fields: Vec<(String, String)> = Vec::new();
    for (kind, token) in value_format::format_json(&text) {
        match (kind, fields.last_mut()) {
            (TokenKind::Key, _) => fields.push((token, String::new())),
            (TokenKind::Punctuation, _) | (_, None) => {}
            (_, Some((_, scalars))) if scalars.is_empty() => *scalars = token,
            (_, Some((_, scalars))) => *scalars += &format!(" {token}"),
        }
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_changed_added_and_removed_fields() {
        let row = |value: &str| KeySummary {
            preview: ByteString::new(value.as_bytes()),
            ..KeySummary::default()
        };
        let before = row(r#"{"a":1,"b":{"c":2},"d":3}"#);

        let fields = changed_fields(&before, &row(r#"{"a":1,"b":{"c":5},"e":4}"#));
        assert_eq!(fields.as_deref(), Some("c, e, d"));
        assert_eq!(changed_fields(&before, &row(r#"{"a":1,"b"#)), None);
    }
}
