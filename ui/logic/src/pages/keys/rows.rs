//! Value previews and search matches in the table of keys.

use kvorum_admin_api::KeySummary;
use kvorum_admin_api::changes::KeyDiff;
use kvorum_admin_api::display::fold_case;

use crate::text::bytes;

const MULTI_LINE: &str = "(multi-line text)";

/// Like [`excerpt`], but only describes a text of several lines. Its start is usually a comment, which says nothing.
pub fn preview(row: &KeySummary) -> String {
    let is_text = row.decoded.is_none() && !row.is_masked;
    if is_text && bytes::readable(&row.preview.bytes()).is_some_and(is_document) {
        return MULTI_LINE.to_owned();
    }
    excerpt(row)
}

/// Describes a change on one line. A text that is created or deleted is shown as by [`preview`].
pub fn preview_change(diff: &KeyDiff) -> String {
    match diff.before.as_ref().xor(diff.after.as_ref()) {
        Some(only) if bytes::readable(&only.start.bytes()).is_some_and(is_document) => {
            MULTI_LINE.to_owned()
        }
        _ => diff.describe("→"),
    }
}

fn is_document(text: &str) -> bool {
    text.trim_ascii().contains('\n')
}

/// Formats the start of a value, or its decoded form, on one line.
pub fn excerpt(row: &KeySummary) -> String {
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
    match bytes::readable(&start).filter(|text| is_document(text)) {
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
        assert_eq!(preview(&row(b"#####\n# a\n", 10)), "(multi-line text)");
        assert_eq!(excerpt(&row(b"{\n  \"a\": 1\n}", 12)), "{ \"a\": 1 }");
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
