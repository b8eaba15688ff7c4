//! Keys and values on one line, for the console and the terminal. Different bytes never look equal.

use std::collections::BTreeSet;
use std::fmt::Write as _;

pub use kvorum_types::{escape_code_point, is_invisible, visible_lines};

/// What [`difference`] returns for equal values.
pub const SAME_VALUE: &str = "(same value)";

/// Stands for a space that would not be noticed.
const VISIBLE_SPACE: char = '␣';

/// Number of bytes that are shown of a value, or of each side of a difference.
const EXCERPT_BYTES: usize = 36;
/// Number of equal bytes that are shown before a difference in a long value.
const LEAD_BYTES: usize = 20;
/// Maximum length of a field's name.
const NAME_BYTES_MAX: usize = 40;

/// Formats bytes unambiguously on one line. Escapes what is not UTF-8, what is invisible, backslashes, and a Greek or
/// Cyrillic letter beside a Latin one. A space at either end or beside another one becomes `␣`.
#[must_use]
pub fn escaped(bytes: &[u8]) -> String {
    let mut line = String::with_capacity(bytes.len());

    for chunk in bytes.utf8_chunks() {
        let mut previous = ' ';
        let mut characters = chunk.valid().chars().peekable();
        while let Some(character) = characters.next() {
            let neighbors = [previous, characters.peek().copied().unwrap_or(' ')];
            push_escaped(&mut line, character, neighbors);
            previous = character;
        }
        for byte in chunk.invalid() {
            let _ = write!(line, "\\x{byte:02x}");
        }
    }
    line
}

fn push_escaped(line: &mut String, character: char, neighbors: [char; 2]) {
    let is_lookalike = matches!(character, '\u{370}'..='\u{52f}')
        && neighbors.iter().any(char::is_ascii_alphabetic);

    match character {
        ' ' if neighbors.contains(&' ') => line.push(VISIBLE_SPACE),
        '\n' | '\r' | '\t' | '\\' => line.extend(character.escape_default()),
        _ if character.is_ascii_control() => {
            let _ = write!(line, "\\x{:02x}", u32::from(character));
        }
        _ if is_inconspicuous(character) || is_lookalike || character == VISIBLE_SPACE => {
            line.extend(character.escape_unicode())
        }
        _ => line.push(character),
    }
}

/// Returns `true` for a character by which two texts could differ unnoticed: an invisible one, a space beyond ASCII, or a
/// mark that joins the character before it.
fn is_inconspicuous(character: char) -> bool {
    let is_space = character.is_whitespace() && character != ' ' || character == '\u{2800}';
    let is_mark = matches!(
        character,
        '\u{300}'..='\u{36f}' | '\u{3099}' | '\u{309a}' | '\u{fe00}'..='\u{fe0f}'
    );
    is_invisible(character) || is_space || is_mark
}

/// Lists keys on one line, and counts those of `total` that are not among them, as in `a, b, and 7 more`.
#[must_use]
pub fn name_keys(keys: impl IntoIterator<Item: AsRef<[u8]>>, total: u64) -> String {
    let mut names = Vec::from_iter(keys.into_iter().map(|key| escaped(key.as_ref())));
    let unnamed = total.saturating_sub(names.len() as u64);
    if unnamed > 0 {
        names.push(format!("and {} more", crate::format::count(unnamed)));
    }
    names.join(", ")
}

/// Formats the start of a value.
#[must_use]
pub fn excerpt(value: &[u8]) -> String {
    match value {
        [] => "(empty)".to_owned(),
        b"(empty)" => "\\x28empty)".to_owned(),
        _ if value.len() <= EXCERPT_BYTES => escaped(value),
        _ => escaped(&value[..char_start(value, EXCERPT_BYTES)]) + "…",
    }
}

/// Shows where two values begin to differ, such as `line 7: port: 80 → 8080` with that `arrow`.
#[must_use]
pub fn difference(before: &[u8], after: &[u8], arrow: &str) -> String {
    difference_from(1, before, after, arrow)
}

/// Like [`difference`], for parts of values that start at this line.
pub(super) fn difference_from(first_line: u64, before: &[u8], after: &[u8], arrow: &str) -> String {
    if before == after {
        return SAME_VALUE.to_owned();
    }

    let line_feeds = |part: &[u8]| part.iter().filter(|byte| **byte == b'\n').count() as u64;
    let (prefix, suffix) = common_ends(before, after);
    if is_binary(before) || is_binary(after) {
        return binary_difference([before, after], prefix, arrow);
    }
    let (name, value_start) = field_at(before, prefix);

    // Both sides show the same part of their value: all of the field, or of a short line that is not a field.
    let is_short_line = |value: &[u8]| value.len() <= EXCERPT_BYTES && !value.contains(&b'\n');
    let is_whole = name.is_none() && is_short_line(before) && is_short_line(after);
    let field_ends: &[u8] = if name.is_some() { b"\n\",}]" } else { b"\n" };
    let tail = &before[before.len() - suffix..];
    let field_end = tail.iter().position(|byte| field_ends.contains(byte));
    let unchanged = suffix - field_end.unwrap_or(suffix);

    let longest_end = before.len().max(after.len()) - unchanged;
    let start = if longest_end - value_start <= EXCERPT_BYTES {
        value_start
    } else {
        value_start.max(char_start(before, prefix.saturating_sub(LEAD_BYTES)))
    };
    let changed = [before, after].map(|value| &value[start..value.len() - unchanged]);

    // If both sides continue in another field or line, they would repeat all that lies between two changes.
    let first_fields = changed.map(|part| first_field(part, prefix - start));
    let ([old, new], more) = match first_fields {
        [Some(old), Some(new)] if old != new && !is_whole => ([old, new].map(excerpt), ", …"),
        _ => (changed.map(excerpt), ""),
    };

    let mut text = match first_line + line_feeds(&before[..start]) {
        1 => String::new(),
        line => format!("line {line}: "),
    };
    if let Some(name) = name {
        let _ = write!(text, "{}: ", escaped(name).replace('"', ""));
    }
    let cut = if start > value_start { "…" } else { "" };
    let _ = write!(text, "{cut}{old} {arrow} {cut}{new}");

    // Many letters look like one of another script.
    let first = |value: &[u8]| value[prefix..].utf8_chunks().next()?.valid().chars().next();
    if let Some((old, new)) = first(before).zip(first(after))
        && !(old.is_ascii() && new.is_ascii())
    {
        let _ = write!(
            text,
            " (U+{:04X}, U+{:04X})",
            u32::from(old),
            u32::from(new)
        );
    }
    text + more
}

fn is_binary(value: &[u8]) -> bool {
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    value.iter().any(is_control) || str::from_utf8(value).is_err()
}

/// Shows two values from shortly before the position `differing`. They have neither lines nor fields.
fn binary_difference(values: [&[u8]; 2], differing: usize, arrow: &str) -> String {
    let start = char_start(values[0], differing.saturating_sub(LEAD_BYTES));
    let cut = if start > 0 { "…" } else { "" };
    let [old, new] = values.map(|value| excerpt(&value[start..]));
    format!("{cut}{old} {arrow} {cut}{new}")
}

/// Returns `part` up to the first comma or line feed from the position `from`, or `None` if it has neither there.
fn first_field(part: &[u8], from: usize) -> Option<&[u8]> {
    let length = part[from..].iter().position(|byte| b",\n".contains(byte))?;
    Some(&part[..from + length])
}

/// Returns the name of the JSON or YAML field at `position`, and the start of its value. Outside a field, that is the
/// start of the line, after its indentation.
fn field_at(value: &[u8], position: usize) -> (Option<&[u8]>, usize) {
    let start_after = |separators: &[u8]| {
        let separator = value[..position]
            .iter()
            .rposition(|byte| separators.contains(byte));
        separator.map_or(0, |separator| separator + 1)
    };
    let skip = |from: usize, skipped: &[u8]| {
        let rest = value[from..position].iter();
        from + rest.take_while(|byte| skipped.contains(byte)).count()
    };

    // A colon inside a word, as in a URL, ends no name.
    let field = skip(start_after(b"\n,{"), b" \t");
    let ends_name = |pair: &[u8]| pair == b": " || pair == b"\":";
    let name_end = value[field..position].windows(2).position(ends_name);
    match (name_end, start_after(b"\n")) {
        (Some(length @ 1..=NAME_BYTES_MAX), _) => {
            let name = &value[field..field + length];
            (Some(name), skip(field + length + 2, b" \""))
        }
        (_, 0) => (None, 0),
        (_, line) => (None, skip(line, b" \t")),
    }
}

/// Returns the number of equal bytes at the start of two values, in whole characters, and at the end of the rest.
#[must_use]
pub fn common_ends(first: &[u8], second: &[u8]) -> (usize, usize) {
    let is_equal = |(left, right): &(&u8, &u8)| left == right;
    let prefix = first.iter().zip(second).take_while(is_equal).count();
    let ends = first[prefix..]
        .iter()
        .rev()
        .zip(second[prefix..].iter().rev());
    (char_start(first, prefix), ends.take_while(is_equal).count())
}

/// Moves a position back to the start of its UTF-8 character.
#[must_use]
pub fn char_start(value: &[u8], position: usize) -> usize {
    let is_start = |position: &usize| value.get(*position).is_none_or(|byte| byte & 0xc0 != 0x80);
    (position.saturating_sub(3)..=position)
        .rfind(is_start)
        .unwrap_or(position)
}

/// Escapes the invisible characters, except spaces, tabs and line feeds.
#[must_use]
pub fn escape_invisible(text: String) -> String {
    let is_hidden = |c: char| is_inconspicuous(c) && !matches!(c, '\t' | '\n');
    if !text.contains(is_hidden) {
        return text;
    }

    let show = |c: char| {
        if is_hidden(c) {
            c.escape_default().to_string()
        } else {
            c.to_string()
        }
    };
    text.chars().map(show).collect()
}

/// Escapes changed lines, and also shows the white space of those that could be mistaken for one of the `others`.
#[must_use]
pub fn escape_changed_lines(lines: &[String], others: &[String]) -> Vec<String> {
    let shape = |line: &String| escape_invisible(line.split_ascii_whitespace().collect());
    let shapes: BTreeSet<String> = others.iter().map(shape).collect();

    let reveal = |line: &String| {
        if shapes.contains(&shape(line)) {
            escaped(line.as_bytes())
        } else {
            escape_invisible(line.clone())
        }
    };
    lines.iter().map(reveal).collect()
}

/// Converts a text to lower case for a search. The few letters whose size in UTF-8 would change stay as they are, so a
/// match has the same position in the original.
#[must_use]
pub fn fold_case(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }

    let fold = |letter: char| match letter.to_lowercase().next() {
        // Greek has a second form of this letter for the end of a word.
        Some('ς') => 'σ',
        Some(lower) if lower.len_utf8() == letter.len_utf8() => lower,
        _ => letter,
    };
    text.chars().map(fold).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_look_different() {
        for (name, shown) in [
            ("a b/straße/東京/цена", "a b/straße/東京/цена"),
            (" a  b ", "␣a␣␣b␣"),
            ("a␣", "a\\u{2423}"),
            ("a\n\\n", "a\\n\\\\n"),
            ("e\u{301}\u{ad}\u{2003}", "e\\u{301}\\u{ad}\\u{2003}"),
            ("p\u{430}y", "p\\u{430}y"),
        ] {
            assert_eq!(escaped(name.as_bytes()), shown);
        }
    }

    #[test]
    fn difference_names_its_place() {
        for (before, after, shown) in [
            ("fast", "safe", "fast → safe"),
            ("debug", "", "debug → (empty)"),
            ("8080", "8080\n", "8080 → 8080\\n"),
            ("8080 ", "8080", "8080␣ → 8080"),
            (
                r#"{"a":{"b":4},"c":"x"}"#,
                r#"{"a":{"b":45},"c":"x"}"#,
                "b: 4 → 45",
            ),
            (r#"{"b":4}"#, r#"{"b":"4"}"#, r#"b: 4 → "4""#),
            (
                "a:\n  db: test\nb: 1\n",
                "a:\n  db: live\nb: 1\n",
                "line 2: db: test → live",
            ),
            (
                r#"{"a":30,"b":3,"c":1}"#,
                r#"{"a":45,"b":3,"c":2}"#,
                "a: 30 → 45, …",
            ),
            ("a: 1\nb: 1\n", "a: 10\nb: 2\n", "a: 1 → 10, …"),
            (
                "https://a/v1",
                "https://a/v2",
                "https://a/v1 → https://a/v2",
            ),
            ("db:5432", "db:5433", "db:5432 → db:5433"),
            ("10:30 UTC", "10:45 UTC", "10:30 UTC → 10:45 UTC"),
            ("a,b,c", "a,x,c", "a,b,c → a,x,c"),
            (
                "A=1\nPORT=80\n",
                "A=1\nPORT=81\n",
                "line 2: PORT=80 → PORT=81",
            ),
            (
                r#"{"url": "https://a/v1", "b": 1}"#,
                r#"{"url": "https://a/v2", "b": 1}"#,
                "url: https://a/v1 → https://a/v2",
            ),
            (
                "say: good day all",
                "say: good night all",
                "say: good day all → good night all",
            ),
            (
                "https://shop.example.com/checkout/api/v1",
                "https://shop.example.com/checkout/api/v2",
                "…e.com/checkout/api/v1 → …e.com/checkout/api/v2",
            ),
            ("a,b", "a\nb", "a,b → a\\nb"),
            ("\n\x01a", "\x08\n\x01a", "\\n\\x01a → \\x08\\n\\x01a"),
            ("o", "\u{43e}", "o → \u{43e} (U+006F, U+043E)"),
        ] {
            assert_eq!(difference(before.as_bytes(), after.as_bytes(), "→"), shown);
        }
    }

    #[test]
    fn folding_the_case_keeps_positions() {
        assert_eq!(
            fold_case("/KÖLN/МОСКВА/ΟΔΌΣ"),
            fold_case("/köln/москва/οδός")
        );
        assert_eq!(fold_case("İẞK").len(), "İẞK".len());
    }
}
