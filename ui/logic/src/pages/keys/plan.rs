//! Texts of the preview of a plan.

use kvorum_admin_api::changes::{KeyDiff, ValuePreview};
use kvorum_admin_api::plan::KeyPlan;
use kvorum_admin_api::{BulkChange, format};

use super::history::json_fields;
use crate::text::bytes;

/// Number of characters of a value that a row shows.
const VALUE_CHARS_MAX: usize = 80;

/// Summarizes a plan. `source` completes "differ from".
pub fn describe(plan: &KeyPlan, source: &str) -> String {
    let differing = match plan.differing() {
        0 => format!("No key differs from {source}."),
        keys => format!(
            "{} from {source}.",
            format::plural(keys, "key differs", "keys differ")
        ),
    };
    match plan.describe_untouched() {
        untouched if untouched.is_empty() => differing,
        untouched => format!("{differing} {untouched}."),
    }
}

/// Counts what an operation has written, such as `2 overwritten, 1 deleted`.
pub fn describe_written(change: &BulkChange) -> String {
    let counts = [
        (change.replaced, "overwritten"),
        (change.created, "created"),
        (change.deleted, "deleted"),
        (change.skipped, "skipped"),
    ];
    let counts = counts.iter().filter(|(keys, _)| *keys > 0);
    let counts = counts.map(|(keys, label)| format!("{} {label}", format::count(*keys)));
    counts
        .reduce(|all, count| format!("{all}, {count}"))
        .unwrap_or_else(|| "nothing written".to_owned())
}

/// Describes two versions in one line, such as `timeout_s: 4 → 45`.
pub fn difference(diff: &KeyDiff) -> String {
    if diff.is_masked {
        return bytes::MASKED.to_owned();
    }
    if let Some(decoded) = &diff.decoded {
        return bytes::one_line(decoded);
    }

    match (&diff.before, &diff.after) {
        (Some(before), Some(after)) => changed_fields(before, after)
            .unwrap_or_else(|| format!("{} → {}", excerpt(before), excerpt(after))),
        (Some(only), None) | (None, Some(only)) => excerpt(only),
        (None, None) => String::new(),
    }
}

/// Lists the fields that differ between two JSON values with the same structure.
fn changed_fields(before: &ValuePreview, after: &ValuePreview) -> Option<String> {
    let (before, after) = json_fields(&before.start).zip(json_fields(&after.start))?;
    if !before
        .iter()
        .map(|field| &field.0)
        .eq(after.iter().map(|field| &field.0))
    {
        return None;
    }

    let changed = before.iter().zip(&after).filter(|(old, new)| old != new);
    let changed =
        changed.map(|((name, old), (_, new))| format!("{name}: {old} → {new}").replace('"', ""));
    changed
        .reduce(|all, field| format!("{all}, {field}"))
        .map(|text| bytes::one_line(&text))
}

fn excerpt(value: &ValuePreview) -> String {
    let start = value.start.bytes();
    let text = bytes::readable(&start).map_or_else(|| bytes::escaped(&start), bytes::one_line);

    match text.char_indices().nth(VALUE_CHARS_MAX) {
        _ if value.bytes == 0 => "(empty)".to_owned(),
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::ByteString;

    use super::*;

    #[test]
    fn difference_names_the_changed_fields() {
        let value = |text: &str| ValuePreview {
            start: ByteString::new(text.as_bytes()),
            bytes: text.len() as u64,
            yaml: None,
        };
        let between = |before, after| {
            difference(&KeyDiff {
                before: Some(value(before)),
                after: Some(value(after)),
                ..KeyDiff::default()
            })
        };

        assert_eq!(
            between(r#"{"a":{"b":4},"c":"x"}"#, r#"{"a":{"b":45},"c":"x"}"#),
            "b: 4 → 45"
        );
        assert_eq!(between(r#"{"a":1}"#, r#"{"b":1}"#), r#"{"a":1} → {"b":1}"#);
        assert_eq!(between("debug", ""), "debug → (empty)");
    }
}
