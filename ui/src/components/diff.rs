//! Difference of two texts, line by line.

use kvorum_console_api::format;
use leptos::prelude::*;
use similar::algorithms::{Capture, Replace, myers};
use similar::{DiffOp, DiffTag, group_diff_ops};

use crate::text::bytes::distinct;

/// Unchanged lines that are shown around a change.
const CONTEXT: usize = 3;
/// Lines of both texts together, or words of two lines, above which a comparison would block the page.
const COMPARED_MAX: usize = 20_000;
/// Unchanged characters of a line that are shown on each side of a change.
const CONTEXT_CHARS: usize = 60;

/// Line of a difference.
#[derive(Clone, Debug, PartialEq, Eq)]
enum DiffLine {
    Same(String),
    Removed(Vec<LinePart>),
    Added(Vec<LinePart>),
    /// Number of unchanged lines that are left out.
    Gap(usize),
}

/// Part of a removed or added line.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LinePart {
    /// Text that is in the other line, too, or of a line that is compared with none.
    Plain(String),
    /// Text that the other line does not have.
    Changed(String),
    /// Number of unchanged characters that are left out.
    Gap(usize),
}

/// Difference of two texts, announced as `label`.
#[component]
pub(crate) fn Diff(before: String, after: String, label: &'static str) -> impl IntoView {
    let before = distinct(before);
    let after = distinct(after);
    if before == after {
        return view! { <p class="absent">"No difference."</p> }.into_any();
    }
    if before.lines().count() + after.lines().count() > COMPARED_MAX {
        return view! { <p class="absent">"Too many lines to compare here."</p> }.into_any();
    }

    let lines = compare(&before, &after).into_iter().map(line);
    view! { <div class="diff" role="group" aria-label=label tabindex="0">{lines.collect_view()}</div> }
        .into_any()
}

fn line(line: DiffLine) -> AnyView {
    match line {
        DiffLine::Same(text) => view! { <span>{text}</span> }.into_any(),
        DiffLine::Removed(parts) => view! { <del>{view_parts(parts)}</del> }.into_any(),
        DiffLine::Added(parts) => view! { <ins>{view_parts(parts)}</ins> }.into_any(),
        DiffLine::Gap(lines) => {
            let lines = format::plural(lines as u64, "equal line", "equal lines");
            view! { <i>{lines}</i> }.into_any()
        }
    }
}

fn view_parts(parts: Vec<LinePart>) -> Vec<AnyView> {
    let part = |part| match part {
        LinePart::Plain(text) => text.into_any(),
        LinePart::Changed(text) => view! { <mark>{text}</mark> }.into_any(),
        LinePart::Gap(chars) => {
            let chars = format::count(chars as u64);
            view! { <i>" … "{chars}" equal characters … "</i> }.into_any()
        }
    };
    parts.into_iter().map(part).collect()
}

/// Compares lines, or the words of two lines. One algorithm for one type: `TextDiff` would bring all of them, 60 KB of
/// what a first visit downloads.
fn find_changes(old: &[&str], new: &[&str]) -> Vec<DiffOp> {
    let mut captured = Replace::new(Capture::new());
    let Ok(()) = myers::diff(&mut captured, old, 0..old.len(), new, 0..new.len());
    captured.into_inner().into_ops()
}

fn compare(before: &str, after: &str) -> Vec<DiffLine> {
    // A last line without a line end differs from the same line with one. Only then is the line end shown.
    let marks_end = !before.is_empty() && before.ends_with('\n') != after.ends_with('\n');
    let text = |line: &&str| match line.strip_suffix('\n') {
        Some(whole) => whole.to_owned(),
        None if marks_end => format!("{line}  (no line end)"),
        None => (*line).to_owned(),
    };

    let old: Vec<&str> = before.split_inclusive('\n').collect();
    let new: Vec<&str> = after.split_inclusive('\n').collect();
    let mut lines = Vec::new();
    let mut shown = 0;
    for group in group_diff_ops(find_changes(&old, &new), CONTEXT) {
        let begin = group.first().map_or(shown, |op| op.old_range().start);
        if begin > shown {
            lines.push(DiffLine::Gap(begin - shown));
        }

        for op in &group {
            let removed = old[op.old_range()].iter().map(text);
            if op.tag() == DiffTag::Equal {
                lines.extend(removed.map(DiffLine::Same));
                continue;
            }

            let removed = removed.collect();
            let added = new[op.new_range()].iter().map(text);
            let (removed, added) = mark_changes(removed, added.collect());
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

/// Marks what has changed inside of lines that replace as many others.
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

/// Leaves out the middle of a long unchanged text.
fn shorten(text: String) -> Vec<LinePart> {
    let place = |(at, _)| at;
    let begin = text.char_indices().nth(CONTEXT_CHARS).map(place);
    let end = text.char_indices().nth_back(CONTEXT_CHARS - 1).map(place);
    match (begin, end) {
        (Some(begin), Some(end)) if end > begin + CONTEXT_CHARS => vec![
            LinePart::Plain(text[..begin].to_owned()),
            LinePart::Gap(text[begin..end].chars().count()),
            LinePart::Plain(text[end..].to_owned()),
        ],
        _ => vec![LinePart::Plain(text)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(text: &str) -> LinePart {
        LinePart::Changed(text.into())
    }

    #[test]
    fn unchanged_lines_far_from_a_change_are_counted() {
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
    fn a_lost_line_end_is_visible() {
        let lines = compare("a\n", "a");
        assert_eq!(lines[0], DiffLine::Removed(vec![changed("a")]));
        assert_eq!(lines[1], DiffLine::Added(vec![changed("a  (no line end)")]));
        let added = DiffLine::Added(vec![changed("b")]);
        assert_eq!(compare("a", "b")[1], added);
    }

    #[test]
    fn what_has_changed_inside_a_line_is_marked() {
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
