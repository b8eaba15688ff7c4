//! Lossless conversion between values and the editor's text, so that an edit never changes unrelated bytes.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::text::bytes;

/// Bytes per line of hexadecimal digits.
const HEX_LINE_BYTES: usize = 16;

/// Representation of a value in the editor. Browsers normalize all line endings in a text area to `\n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Notation {
    /// Text with `\n` line endings.
    #[default]
    Text,
    /// Text in which all lines end with `\r\n`.
    DosText,
    /// Hexadecimal digits.
    Hex,
}
/// Editor text that is not a sequence of two-digit hex bytes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: \"{digits}\" is not a two-digit hex byte")]
pub(crate) struct InvalidHex {
    line: usize,
    digits: String,
}

impl Notation {
    /// Returns the notation that preserves this value.
    pub(crate) fn of(value: &[u8]) -> Self {
        match bytes::readable(value) {
            Some(text) if !text.contains('\r') => Self::Text,
            Some(text) if !text.replace("\r\n", "").contains(['\r', '\n']) => Self::DosText,
            _ => Self::Hex,
        }
    }

    /// Converts a value to editor text.
    pub(crate) fn write(self, value: &[u8]) -> String {
        match self {
            Self::Text => String::from_utf8_lossy(value).into_owned(),
            Self::DosText => String::from_utf8_lossy(value).replace("\r\n", "\n"),
            Self::Hex => digits(value),
        }
    }

    /// Converts editor text back to a value.
    pub(crate) fn read(self, text: &str) -> Result<Vec<u8>, InvalidHex> {
        match self {
            Self::Text => Ok(text.as_bytes().to_vec()),
            Self::DosText => Ok(text.replace('\n', "\r\n").into_bytes()),
            Self::Hex => parse_digits(text),
        }
    }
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
            let byte = u8::from_str_radix(&word, 16).ok();
            let byte = byte.filter(|_| pair.len() == 2 && pair[0] != '+');
            value.push(byte.ok_or(InvalidHex {
                line: line + 1,
                digits: word,
            })?);
        }
    }

    Ok(value)
}

/// Returns a warning if an edit turns valid JSON into invalid JSON.
pub(crate) fn json_warning(before: &[u8], after: &[u8]) -> Option<String> {
    use serde::de::IgnoredAny;

    serde_json::from_slice::<IgnoredAny>(before).ok()?;
    let error = serde_json::from_slice::<IgnoredAny>(after).err()?;
    Some(format!("The value is no longer valid JSON: {error}."))
}

/// Returns the etcdctl command that writes a value. An existing key keeps its lease, as in the console.
pub(crate) fn put_command(key: &[u8], value: &[u8], exists: bool) -> String {
    const INLINE_BYTES_MAX: usize = 400;

    let lease = if exists { " --ignore-lease" } else { "" };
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
    fn values_round_trip() {
        for value in [
            &b""[..],
            b"a\nb\n",
            b"a\r\nb\r\n",
            b"a\r\nb\n",
            b"a\rb",
            "straße\t1".as_bytes(),
            b"k8s\0\xff+",
            &[7; 40],
        ] {
            let notation = Notation::of(value);
            let field = notation
                .write(value)
                .replace("\r\n", "\n")
                .replace('\r', "\n");
            assert_eq!(notation.read(&field).as_deref(), Ok(value), "{notation:?}");
        }
    }

    #[test]
    fn invalid_hex_reports_line() {
        assert_eq!(Notation::Hex.read("0a 0B\n\n0c"), Ok(vec![10, 11, 12]));
        for (text, word) in [
            ("00\n0g", "line 2: \"0g\""),
            ("0", "\"0\""),
            ("+1", "\"+1\""),
        ] {
            let error = Notation::Hex.read(text).expect_err(text).to_string();
            assert!(error.contains(word), "{error}");
        }
    }

    #[test]
    fn warns_only_when_json_becomes_invalid() {
        assert_eq!(json_warning(b"text", b"{"), None);
        assert_eq!(json_warning(b"{}", b"[1]"), None);
        let warning = json_warning(b"{}", b"{\n\"a\": }").expect("invalid JSON");
        assert!(warning.contains("line 2"), "{warning}");
    }
}
