//! Value previews and search matches in the table of keys.

use kvorum_admin_api::KeySummary;
use kvorum_admin_api::display::fold_case;

use crate::text::bytes;

/// Formats the start of a value, or its decoded form, on one line.
pub fn preview(row: &KeySummary) -> String {
    if row.is_masked {
        return bytes::MASKED.to_owned();
    }
    if let Some(decoded) = &row.decoded {
        return bytes::one_line(decoded);
    }

    let start = row.preview.bytes();
    let ellipsis = if row.value_bytes > start.len() as u64 {
        "…"
    } else {
        ""
    };
    // The indentation of a document would fill the line. In any other value, white space is part of the content.
    let is_document = |text: &&str| text.trim_ascii().contains('\n');
    match bytes::readable(&start).filter(is_document) {
        Some(text) => bytes::one_line(text) + ellipsis,
        None => bytes::escaped(&start) + ellipsis,
    }
}

/// Splits a text so that every second part is a match. Like the server's search, it ignores case.
pub fn split_at_matches<'a>(text: &'a str, found: &str) -> Vec<&'a str> {
    let (lowercase, found) = (fold_case(text), fold_case(found));
    let matches = lowercase
        .match_indices(&found)
        .take_while(|_| !found.is_empty());

    let mut parts = Vec::new();
    let mut done = 0;
    for (start, _) in matches {
        parts.extend([&text[done..start], &text[start..start + found.len()]]);
        done = start + found.len();
    }
    parts.push(&text[done..]);
    parts
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::ByteString;

    use super::*;

    fn row(value: &[u8], value_bytes: u64) -> KeySummary {
        KeySummary {
            preview: ByteString::new(value),
            value_bytes,
            ..KeySummary::default()
        }
    }

    #[test]
    fn preview_is_single_line_with_ellipsis() {
        assert_eq!(preview(&row(b"{\n  \"a\": 1\n}", 12)), "{ \"a\": 1 }");
        assert_eq!(preview(&row(b"abc", 900)), "abc…");
        assert_eq!(preview(&row(b"\x00\xff", 2)), "\\x00\\xff");
    }

    #[test]
    fn splits_at_matches_of_any_case() {
        assert_eq!(
            split_at_matches("/Shop/ä/shop", "shop"),
            ["/", "Shop", "/ä/", "shop", ""]
        );
        assert_eq!(split_at_matches("abc", ""), ["abc"]);
    }
}
