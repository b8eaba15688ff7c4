//! Lossless conversion between values and the editor's text, so that an edit never changes unrelated bytes.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use similar::algorithms::{Capture, Replace, myers};

use crate::text::bytes;
use crate::text::value_format::{self, ValueFormat};

/// Bytes per line of hexadecimal digits.
const HEX_LINE_BYTES: usize = 16;

/// Representation of a value in the editor. Browsers normalize all line endings in a text area to `\n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notation {
    /// Text with `\n` line endings.
    #[default]
    Text,
    /// Text in which all lines end with `\r\n`.
    DosText,
    /// Text with other or mixed line endings. Each line keeps its own.
    MixedText,
    /// JSON without whitespace, which is indented for editing only.
    CompactJson,
    /// Hexadecimal digits.
    Hex,
}

/// Editor text that is not a sequence of two-digit hex bytes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: \"{digits}\" is not a two-digit hex byte")]
pub struct InvalidHex {
    line: usize,
    digits: String,
}

impl Notation {
    /// Returns the notation that preserves this value.
    pub fn of(value: &[u8]) -> Self {
        match bytes::readable(value) {
            Some(text) if !text.contains('\r') => Self::Text,
            Some(text) if !text.replace("\r\n", "").contains(['\r', '\n']) => Self::DosText,
            Some(_) => Self::MixedText,
            None => Self::Hex,
        }
    }

    /// Like [`Self::of`], but indents a JSON object or array that has no whitespace.
    pub fn for_editing(value: &[u8]) -> Self {
        let is_compact = |text: &str| {
            text.starts_with(['{', '['])
                && value_format::is_json(value)
                && value_format::compact_json(text) == text
        };
        if bytes::readable(value).is_some_and(is_compact) {
            Self::CompactJson
        } else {
            Self::of(value)
        }
    }

    /// Returns plain text if that preserves these bytes, and otherwise hex. A name has only one line.
    pub fn text_or_hex(value: &[u8], is_name: bool) -> Self {
        if Self::of(value) == Self::Text && !(is_name && value.contains(&b'\n')) {
            Self::Text
        } else {
            Self::Hex
        }
    }

    /// Converts a value to editor text.
    pub fn write(self, value: &[u8]) -> String {
        match self {
            Self::DosText | Self::MixedText => String::from_utf8_lossy(value)
                .replace("\r\n", "\n")
                .replace('\r', "\n"),
            Self::CompactJson if value_format::is_json(value) => {
                let tokens = value_format::format_json(&String::from_utf8_lossy(value));
                tokens.into_iter().map(|(_, token)| token).collect()
            }
            Self::Text | Self::CompactJson => String::from_utf8_lossy(value).into_owned(),
            Self::Hex => digits(value),
        }
    }

    /// Converts editor text back to a value. `original` is the value from which the text was derived.
    pub fn read(self, text: &str, original: &[u8]) -> Result<Vec<u8>, InvalidHex> {
        match self {
            Self::CompactJson if value_format::is_json(text.as_bytes()) => {
                Ok(value_format::compact_json(text).into_bytes())
            }
            Self::Text | Self::CompactJson => Ok(text.as_bytes().to_vec()),
            Self::MixedText => {
                Ok(restore_line_endings(text, &String::from_utf8_lossy(original)).into_bytes())
            }
            Self::DosText => Ok(text.replace('\n', "\r\n").into_bytes()),
            Self::Hex => parse_digits(text),
        }
    }
}

/// Returns `true` if a text has too many lines for the side panel, so that it is shown and edited at the full width.
pub fn is_long(text: &str) -> bool {
    const PANEL_LINES_MAX: usize = 10;

    text.lines().nth(PANEL_LINES_MAX).is_some()
}

/// Gives each line of `text` the ending of the corresponding line of `original`. An added line ends like the line
/// before it.
fn restore_line_endings(text: &str, original: &str) -> String {
    let mut old = Vec::new();
    let mut endings = Vec::new();
    let mut rest = original;
    while let Some(end) = rest.find(['\r', '\n']) {
        let next = end
            + if rest[end..].starts_with("\r\n") {
                2
            } else {
                1
            };
        old.push(&rest[..end]);
        endings.push(&rest[end..next]);
        rest = &rest[next..];
    }
    old.push(rest);

    let new: Vec<&str> = text.split('\n').collect();
    let mut changes = Replace::new(Capture::new());
    let Ok(()) = myers::diff(&mut changes, &old[..], 0..old.len(), &new[..], 0..new.len());

    let mut restored = String::with_capacity(original.len());
    let mut ending = "\n";
    for change in changes.into_inner().into_ops() {
        let mut replaced = change.old_range();
        for line in change.new_range() {
            let kept = replaced.next().and_then(|line| endings.get(line));
            ending = kept.copied().unwrap_or(ending);
            restored.push_str(new[line]);
            if line + 1 < new.len() {
                restored.push_str(ending);
            }
        }
    }

    restored
}

fn digits(value: &[u8]) -> String {
    let mut text = String::with_capacity(value.len() * 3);
    for (index, byte) in value.iter().enumerate() {
        if index > 0 {
            text.push(if index % HEX_LINE_BYTES == 0 {
                '\n'
            } else {
                ' '
            });
        }
        let _ = write!(text, "{byte:02x}");
    }

    text
}

fn parse_digits(text: &str) -> Result<Vec<u8>, InvalidHex> {
    let mut value = Vec::with_capacity(text.len() / 2);
    for (line, words) in text.lines().enumerate() {
        let digits: Vec<char> = words.chars().filter(|c| !c.is_whitespace()).collect();
        for pair in digits.chunks(2) {
            let word: String = pair.iter().collect();
            let byte = u8::from_str_radix(&word, 16)
                .ok()
                .filter(|_| pair.len() == 2 && pair[0] != '+');
            value.push(byte.ok_or(InvalidHex {
                line: line + 1,
                digits: word,
            })?);
        }
    }

    Ok(value)
}

/// Returns two values as the viewer shows them, for a diff: as indented JSON, as text, or as hex if either is binary.
pub fn comparable(before: &[u8], after: &[u8]) -> (String, String) {
    let indented = |value: &[u8]| {
        let is_json = value.is_empty() || ValueFormat::best(value, false) == ValueFormat::Json;
        let pieces = value_format::format_json(bytes::readable(value).filter(|_| is_json)?);
        Some(pieces.into_iter().map(|(_, text)| text).collect::<String>())
    };

    // Values that differ only in whitespace are compared as they are stored.
    if let Some(texts) = indented(before)
        .zip(indented(after))
        .filter(|(before, after)| before != after)
    {
        return texts;
    }

    let is_binary = [before, after].map(Notation::of).contains(&Notation::Hex);
    let notation = if is_binary {
        Notation::Hex
    } else {
        Notation::Text
    };
    (notation.write(before), notation.write(after))
}

/// Returns the etcdctl command that writes a value. `lease` is empty, or an option with its leading space.
pub fn put_command(key: &[u8], value: &[u8], lease: &str) -> String {
    const INLINE_BYTES_MAX: usize = 400;

    let key = bytes::shell_word(key);
    match bytes::readable(value) {
        Some(_) if value.len() <= INLINE_BYTES_MAX => {
            format!("etcdctl put{lease} -- {key} {}", bytes::shell_word(value))
        }
        _ => format!("etcdctl put{lease} -- {key} < FILE"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_json_line_by_line() {
        let (before, after) = comparable(br#"{"a":1}"#, br#"{"a":2}"#);
        assert_eq!(
            (&*before, &*after),
            ("{\n  \"a\": 1\n}", "{\n  \"a\": 2\n}")
        );
        assert_eq!(comparable(b"[1]", b"[ 1 ]"), ("[1]".into(), "[ 1 ]".into()));
        assert_eq!(comparable(b"[1]", b"[1"), ("[1]".into(), "[1".into()));
    }

    #[test]
    fn values_round_trip() {
        for value in [
            &b""[..],
            b"a\nb\n",
            b"a\r\nb\r\n",
            b"a\r\nb\n",
            b"a\rb",
            b"\r\r\n\n\r",
            br#"{"a b":[1.0,{},"\" "]}"#,
            b"{\"a\": 1}",
            "straße\t1".as_bytes(),
            b"k8s\0\xff+",
            &[7; 40],
        ] {
            let notation = Notation::for_editing(value);
            let field = notation
                .write(value)
                .replace("\r\n", "\n")
                .replace('\r', "\n");
            assert_eq!(
                notation.read(&field, value).as_deref(),
                Ok(value),
                "{notation:?}"
            );
        }
    }

    #[test]
    fn edit_changes_only_the_edited_bytes() {
        for (value, from, to, expected) in [
            ("a\r\nb\nc\rd\r\n", "b", "x", "a\r\nx\nc\rd\r\n"),
            ("a\r\nb\nc\rd\r\n", "a\n", "", "b\nc\rd\r\n"),
            ("a\r\nb\nc\rd", "b\n", "x\nb\n", "a\r\nx\r\nb\nc\rd"),
            (r#"{"b":1.50,"a":2}"#, ": 2", ": 3", r#"{"b":1.50,"a":3}"#),
            ("{ \"a\":\t2 }\n", "2", "3", "{ \"a\":\t3 }\n"),
        ] {
            let notation = Notation::for_editing(value.as_bytes());
            let edited = notation.write(value.as_bytes()).replace(from, to);
            assert_eq!(
                notation.read(&edited, value.as_bytes()),
                Ok(expected.into()),
                "{value:?}"
            );
        }
    }

    #[test]
    fn invalid_hex_reports_line() {
        assert_eq!(Notation::Hex.read("0a 0B\n\n0c", b""), Ok(vec![10, 11, 12]));
        for (text, word) in [
            ("00\n0g", "line 2: \"0g\""),
            ("0", "\"0\""),
            ("+1", "\"+1\""),
        ] {
            let error = Notation::Hex.read(text, b"").expect_err(text).to_string();
            assert!(error.contains(word), "{error}");
        }
    }
}
