//! The comparison of two versions for a preview. It always covers the whole values; only its result is shortened.

use std::ops::Range;
use std::time::{Duration, Instant};

use kvorum_admin_api::ByteString;
use kvorum_admin_api::changes::{Hunk, KeyDiff, ValuePreview};
use kvorum_admin_api::display::{char_start, common_ends};
use similar::algorithms::{Capture, Replace, myers};
use similar::group_diff_ops;

use super::structured;
use crate::text::truncate_utf8;
use crate::values::PREVIEW_BYTES;

/// Size of the largest Kubernetes object that a diff has as YAML, in bytes.
const OBJECT_BYTES_MAX: usize = 32 * 1024;
/// Number of unchanged lines around a change.
const CONTEXT_LINES: usize = 3;
/// Number of unchanged bytes around the changes of a hunk that is too large.
const CONTEXT_BYTES: usize = 40;
/// Number of lines after which the rest of a value counts as one, which limits the memory.
const LINES_MAX: usize = 100_000;
/// Time after which the lines that are not matched yet count as replaced.
const MATCH_TIMEOUT: Duration = Duration::from_millis(20);

/// Compares two versions of a key. Sends at most `value_bytes` of the start of each, and about as much of what differs.
/// Decodes Kubernetes objects, which can take long.
pub(crate) fn key_diff(
    key: &[u8],
    [before, after]: [Option<&[u8]>; 2],
    is_masked: bool,
    value_bytes: usize,
) -> KeyDiff {
    let preview = |value: &[u8]| {
        let shown = if is_masked { &[] } else { value };
        let is_object = shown.len() <= OBJECT_BYTES_MAX && structured::is_kubernetes_object(shown);
        let is_detailed = value_bytes > PREVIEW_BYTES;
        ValuePreview {
            start: ByteString::new(truncate_utf8(shown, value_bytes)),
            bytes: value.len() as u64,
            yaml: (is_object && is_detailed)
                .then(|| structured::to_yaml(shown))
                .flatten(),
        }
    };
    let decoded = match (before, after) {
        _ if is_masked => None,
        (before, Some(after)) => structured::describe_change(before, after),
        (before, None) => before.and_then(structured::describe_whole),
    };

    let (hunks, is_shortened) = match before.zip(after) {
        Some((before, after)) if !is_masked && before.len().max(after.len()) > value_bytes => {
            let (hunks, is_shortened) = find_hunks(before, after, value_bytes);
            (Some(hunks), is_shortened)
        }
        _ => (None, false),
    };

    KeyDiff {
        hunks,
        is_shortened,
        key: ByteString::new(key),
        before: before.map(preview),
        after: after.map(preview),
        is_masked,
        decoded,
    }
}

/// Returns the parts that differ, up to about `bytes_max` of each value, and `true` if that is not all of them.
fn find_hunks(before: &[u8], after: &[u8], bytes_max: usize) -> (Vec<Hunk>, bool) {
    // Compact JSON is a single line.
    let separator = if before.trim_ascii_end().contains(&b'\n') {
        b'\n'
    } else {
        b','
    };
    let [old, new] = [before, after].map(|value| split(value, separator));

    let mut captured = Replace::new(Capture::new());
    let deadline = Some(Instant::now() + MATCH_TIMEOUT);
    let Ok(()) = myers::diff_deadline(
        &mut captured,
        &old,
        0..old.len(),
        &new,
        0..new.len(),
        deadline,
    );

    let mut hunks = Vec::new();
    let mut bytes = 0;
    for group in group_diff_ops(captured.into_inner().into_ops(), CONTEXT_LINES) {
        if bytes >= bytes_max {
            return (hunks, true);
        }

        let (first, last) = (group[0], group[group.len() - 1]);
        let old = byte_range(&old, first.old_range().start..last.old_range().end);
        let new = byte_range(&new, first.new_range().start..last.new_range().end);
        let (skipped, sides) = trim([&before[old.clone()], &after[new]], bytes_max);
        let shown = sides.map(|side| truncate_utf8(side, bytes_max));

        hunks.push(Hunk {
            line: 1 + memchr::memchr_iter(b'\n', &before[..old.start + skipped]).count() as u64,
            before: ByteString::new(shown[0]),
            after: ByteString::new(shown[1]),
        });
        if shown != sides {
            return (hunks, true);
        }
        bytes += shown[0].len().max(shown[1].len());
    }
    (hunks, false)
}

fn split(value: &[u8], separator: u8) -> Vec<&[u8]> {
    let mut lines: Vec<_> = value
        .split_inclusive(|byte| *byte == separator)
        .take(LINES_MAX)
        .collect();

    let rest = &value[byte_range(&lines, 0..lines.len()).end..];
    lines.extend(Some(rest).filter(|rest| !rest.is_empty()));
    lines
}

fn byte_range(lines: &[&[u8]], range: Range<usize>) -> Range<usize> {
    let offset = |end: usize| lines[..end].iter().map(|line| line.len()).sum();
    offset(range.start)..offset(range.end)
}

/// If a hunk is too large, removes most of what its sides have in common at both ends, so that cutting it off keeps the
/// first difference. Also returns the number of bytes that were removed at the start.
fn trim(sides: [&[u8]; 2], bytes_max: usize) -> (usize, [&[u8]; 2]) {
    if sides.iter().all(|side| side.len() <= bytes_max) {
        return (0, sides);
    }

    let (prefix, suffix) = common_ends(sides[0], sides[1]);
    let start = char_start(sides[0], prefix.saturating_sub(CONTEXT_BYTES));
    let end = |side: &[u8]| char_start(side, side.len() - suffix.saturating_sub(CONTEXT_BYTES));
    (start, sides.map(|side| &side[start..end(side)]))
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::{Rng, seeds};

    use super::*;

    #[test]
    fn any_difference_is_visible_in_the_hunks_and_in_one_line() {
        const PIECES: [&[u8]; 12] = [
            b"a",
            b"8080",
            b" ",
            b"\t",
            b"\n",
            b"\r\n",
            b",",
            b"\\n",
            b"\xff",
            b"\xc3\xa9",
            b"\xc2\xa0",
            b"",
        ];

        for seed in seeds(1000) {
            let mut rng = Rng::with_seed(seed);
            let (kinds, count) = (rng.usize(1..=PIECES.len()), 1 << rng.usize(..13));
            let mut pieces: Vec<_> = (0..count).map(|_| PIECES[rng.usize(..kinds)]).collect();
            let before = pieces.concat();
            for _ in 0..rng.usize(1..4) {
                pieces[rng.usize(..count)] = PIECES[rng.usize(..PIECES.len())];
            }
            let after = pieces.concat();

            let limit = [PREVIEW_BYTES, 2048][rng.usize(..2)];
            let diff = key_diff(b"key", [Some(&before), Some(&after)], false, limit);
            let line = diff.describe("=>");
            assert_eq!(
                line.contains(" => "),
                before != after,
                "seed {seed}: {line}"
            );
            assert!(line.len() < 1000, "seed {seed}: {line}");

            // The same text for the opposite change would not say which value is which.
            let opposite = key_diff(b"key", [Some(&after), Some(&before)], false, limit);
            let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
            assert_eq!(
                words(&line) == words(&opposite.describe("=>")),
                before == after,
                "seed {seed}: {line}"
            );
            assert!(
                diff.hunks
                    .iter()
                    .flatten()
                    .all(|hunk| hunk.before != hunk.after),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn distant_changes_are_separate_hunks() {
        let before = (1..=1000)
            .map(|line| format!("route-{line}: on\n"))
            .collect::<Vec<_>>()
            .concat();
        let after = before
            .replace("-700: on", "-700: off")
            .replace("-990: on", "-990: no");

        let diff = key_diff(
            b"key",
            [Some(before.as_bytes()), Some(after.as_bytes())],
            false,
            8192,
        );
        assert!(
            diff.hunks
                .iter()
                .flatten()
                .map(|hunk| hunk.line)
                .eq([697, 987])
        );
        assert_eq!(
            diff.describe("->"),
            "line 700: route-700: on -> off, and more"
        );
    }
}
