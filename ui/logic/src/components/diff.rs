//! Line-based comparison of two texts, with the changed words marked.

use kvorum_admin_api::display::{escape_changed_lines, escape_invisible};
use similar::algorithms::{Capture, Replace, myers};
use similar::{DiffOp, DiffTag, group_diff_ops};

/// Number of unchanged lines shown around a change.
const CONTEXT: usize = 3;
/// Maximum combined number of lines, or of words in a line pair, to compare. More would block the UI.
pub const COMPARED_MAX: usize = 20_000;
/// Number of unchanged characters shown on each side of a change within a line.
const CONTEXT_CHARS: usize = 60;

/// Line of a diff, or a run of collapsed lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiffLine {
    Same(String),
    Removed(Vec<LinePart>),
    Added(Vec<LinePart>),
    /// Number of collapsed unchanged lines.
    Gap(usize),
}

/// Part of a removed or added line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinePart {
    /// Unchanged text, or a whole line that has no counterpart.
    Plain(String),
    /// Text that differs from the other line.
    Changed(String),
    /// Number of collapsed unchanged characters.
    Gap(usize),
}

/// Diffs lines or words. Calls Myers' algorithm directly, because `TextDiff` links in all algorithms and would add
/// 60 kB to the bundle.
fn find_changes(old: &[&str], new: &[&str]) -> Vec<DiffOp> {
    let mut captured = Replace::new(Capture::new());
    let Ok(()) = myers::diff(&mut captured, old, 0..old.len(), new, 0..new.len());
    captured.into_inner().into_ops()
}

/// Returns the diff of two texts, with distant unchanged lines collapsed.
pub fn compare(before: &str, after: &str) -> Vec<DiffLine> {
    // Point out a missing trailing newline only if the two texts differ in that respect.
    let marks_end = !before.is_empty() && before.ends_with('\n') != after.ends_with('\n');
    let text = |line: &&str| match line.strip_suffix('\n') {
        Some(content) => content.to_owned(),
        None if marks_end => format!("{line}  (no newline at end)"),
        None => (*line).to_owned(),
    };

    let old: Vec<&str> = before.split_inclusive('\n').collect();
    let new: Vec<&str> = after.split_inclusive('\n').collect();
    let mut lines = Vec::new();
    let mut shown = 0;
    for group in group_diff_ops(find_changes(&old, &new), CONTEXT) {
        let start = group.first().map_or(shown, |op| op.old_range().start);
        if start > shown {
            lines.push(DiffLine::Gap(start - shown));
        }

        for op in &group {
            let added = new[op.new_range()].iter().map(text);
            if op.tag() == DiffTag::Equal {
                lines.extend(added.map(escape_invisible).map(DiffLine::Same));
                continue;
            }

            let removed: Vec<_> = old[op.old_range()].iter().map(text).collect();
            let added: Vec<_> = added.collect();
            let (removed, added) = mark_changes(
                escape_changed_lines(&removed, &added),
                escape_changed_lines(&added, &removed),
            );
            lines.extend(removed.into_iter().map(DiffLine::Removed));
            lines.extend(added.into_iter().map(DiffLine::Added));
        }

        shown = group.last().map_or(shown, |op| op.old_range().end);
    }

    if old.len() > shown {
        lines.push(DiffLine::Gap(old.len() - shown));
    }
    lines
}

/// Highlights the changed words, if the same number of lines was removed and added.
fn mark_changes(old: Vec<String>, new: Vec<String>) -> (Vec<Vec<LinePart>>, Vec<Vec<LinePart>>) {
    if old.len() == new.len() {
        let pairs = old.iter().zip(&new);
        return pairs.map(|(old, new)| compare_words(old, new)).unzip();
    }
    let plain = |lines: Vec<String>| {
        let lines = lines.into_iter();
        lines.map(|line| vec![LinePart::Plain(line)]).collect()
    };
    (plain(old), plain(new))
}

fn compare_words(old: &str, new: &str) -> (Vec<LinePart>, Vec<LinePart>) {
    let ends_word = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric();
    let old: Vec<&str> = old.split_inclusive(ends_word).collect();
    let new: Vec<&str> = new.split_inclusive(ends_word).collect();
    if old.len() + new.len() > COMPARED_MAX {
        let plain = |words: Vec<&str>| vec![LinePart::Plain(words.concat())];
        return (plain(old), plain(new));
    }

    let mut removed = Vec::new();
    let mut added = Vec::new();
    for op in find_changes(&old, &new) {
        let before = old[op.old_range()].concat();
        let after = new[op.new_range()].concat();
        if op.tag() == DiffTag::Equal {
            let parts = shorten(before);
            removed.extend_from_slice(&parts);
            added.extend(parts);
            continue;
        }

        for (parts, text) in [(&mut removed, before), (&mut added, after)] {
            if !text.is_empty() {
                parts.push(LinePart::Changed(text));
            }
        }
    }

    (removed, added)
}

/// Collapses the middle of a long unchanged text.
fn shorten(text: String) -> Vec<LinePart> {
    let offset = |(at, _)| at;
    let start = text.char_indices().nth(CONTEXT_CHARS).map(offset);
    let end = text.char_indices().nth_back(CONTEXT_CHARS - 1).map(offset);
    match (start, end) {
        (Some(start), Some(end)) if end > start + CONTEXT_CHARS => vec![
            LinePart::Plain(text[..start].to_owned()),
            LinePart::Gap(text[start..end].chars().count()),
            LinePart::Plain(text[end..].to_owned()),
        ],
        _ => vec![LinePart::Plain(text)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_differ_invisibly_are_escaped() {
        assert_eq!(
            compare("a\r\n", "a\n")[0],
            DiffLine::Removed(vec![changed("a\\r")])
        );
        assert_eq!(
            compare("a\n", "a \nb\n")[1],
            DiffLine::Added(vec![LinePart::Plain("a␣".into())])
        );
    }

    fn changed(text: &str) -> LinePart {
        LinePart::Changed(text.into())
    }

    #[test]
    fn collapses_distant_unchanged_lines() {
        let before: String = (0..20).map(|n| format!("{n}\n")).collect();
        let after = before.replace("10\n", "ten\n");
        let lines = compare(&before, &after);
        assert_eq!(lines.first(), Some(&DiffLine::Gap(7)));
        assert_eq!(lines.last(), Some(&DiffLine::Gap(6)));
        assert_eq!(lines[4], DiffLine::Removed(vec![changed("10")]));
        assert_eq!(lines[5], DiffLine::Added(vec![changed("ten")]));
        assert_eq!(lines.len(), 10);
    }

    #[test]
    fn shows_missing_trailing_newline() {
        let lines = compare("a\n", "a");
        assert_eq!(lines[0], DiffLine::Removed(vec![changed("a")]));
        assert_eq!(
            lines[1],
            DiffLine::Added(vec![changed("a  (no newline at end)")])
        );
        let added = DiffLine::Added(vec![changed("b")]);
        assert_eq!(compare("a", "b")[1], added);
    }

    #[test]
    fn highlights_changed_words() {
        let plain = |text: &str| LinePart::Plain(text.into());
        let line = |size: &str| format!("{{\"name\":\"a\",\"size\":{size}}}");
        let lines = compare(&line("3"), &line("41"));
        let start = plain("{\"name\":\"a\",\"size\":");
        assert_eq!(
            lines,
            [
                DiffLine::Removed(vec![start.clone(), changed("3}")]),
                DiffLine::Added(vec![start, changed("41}")]),
            ]
        );

        let long = "é ".repeat(500);
        let (removed, _) = compare_words(&format!("{long}x"), &format!("{long}y"));
        let end = plain(&"é ".repeat(30));
        let expected = [end.clone(), LinePart::Gap(880), end, changed("x")];
        assert_eq!(removed, expected);
    }
}
