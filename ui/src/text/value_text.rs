//! Values in a text field, as text or hexadecimal digits, so that an edit changes no other byte.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::text::bytes;

/// Bytes per line of hexadecimal digits.
const HEX_LINE_BYTES: usize = 16;

/// Notation of a value in a text field. Browsers reduce all line ends of a text field to `\n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Notation {
    /// Text, with `\n` as line end.
    #[default]
    Text,
    /// Text in which all lines end with `\r\n`.
    DosText,
    /// Hexadecimal digits.
    Hex,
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

    /// Returns the content of the text field for a value.
    pub(crate) fn write(self, value: &[u8]) -> String {
        match self {
            Self::Text => String::from_utf8_lossy(value).into_owned(),
            Self::DosText => String::from_utf8_lossy(value).replace("\r\n", "\n"),
            Self::Hex => digits(value),
        }
    }

    /// Returns the value of a text field's content.
    ///
    /// # Errors
    /// Returns a description of text that is not hexadecimal.
    pub(crate) fn read(self, text: &str) -> Result<Vec<u8>, String> {
        match self {
            Self::Text => Ok(text.as_bytes().to_vec()),
            Self::DosText => Ok(text.replace('\n', "\r\n").into_bytes()),
            Self::Hex => parse_digits(text),
        }
    }
}

fn digits(value: &[u8]) -> String {
    let mut text = String::with_capacity(value.len() * 3);
    for (place, byte) in value.iter().enumerate() {
        if place > 0 {
            text.push(if place % HEX_LINE_BYTES == 0 {
                '\n'
            } else {
                ' '
            });
        }
        let _ = write!(text, "{byte:02x}");
    }

    text
}

fn parse_digits(text: &str) -> Result<Vec<u8>, String> {
    let mut value = Vec::with_capacity(text.len() / 2);
    for (line, words) in text.lines().enumerate() {
        let digits: Vec<char> = words.chars().filter(|c| !c.is_whitespace()).collect();
        for pair in digits.chunks(2) {
            let word: String = pair.iter().collect();
            let byte = u8::from_str_radix(&word, 16).ok();
            let byte = byte.filter(|_| pair.len() == 2 && pair[0] != '+');
            value.push(byte.ok_or_else(|| {
                format!(
                    "Line {}: \"{word}\" is not a byte of two hexadecimal digits.",
                    line + 1
                )
            })?);
        }
    }

    Ok(value)
}

/// Describes why a value that was JSON no longer is; `None` if it still is, or never was.
pub(crate) fn json_damage(before: &[u8], after: &[u8]) -> Option<String> {
    use serde::de::IgnoredAny;

    serde_json::from_slice::<IgnoredAny>(before).ok()?;
    let error = serde_json::from_slice::<IgnoredAny>(after).err()?;
    Some(format!(
        "This value was valid JSON and no longer is: {error}."
    ))
}

/// Returns the etcdctl command that writes a value. An existing key keeps its lease, as in the console.
pub(crate) fn put_command(key: &[u8], value: &[u8], exists: bool) -> String {
    const TYPED_BYTES_MAX: usize = 400;

    let lease = if exists { " --ignore-lease" } else { "" };
    let key = bytes::shell_word(key);
    match bytes::readable(value) {
        Some(_) if value.len() <= TYPED_BYTES_MAX => {
            format!("etcdctl put{lease} -- {key} {}", bytes::shell_word(value))
        }
        _ => format!("etcdctl put{lease} -- {key} < FILE"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_survives_the_text_field() {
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
    fn wrong_digits_are_named_with_their_line() {
        assert_eq!(Notation::Hex.read("0a 0B\n\n0c"), Ok(vec![10, 11, 12]));
        for (text, word) in [
            ("00\n0g", "Line 2: \"0g\""),
            ("0", "\"0\""),
            ("+1", "\"+1\""),
        ] {
            let refused = Notation::Hex.read(text).expect_err(text);
            assert!(refused.contains(word), "{refused}");
        }
    }

    #[test]
    fn only_json_can_be_damaged() {
        assert_eq!(json_damage(b"text", b"{"), None);
        assert_eq!(json_damage(b"{}", b"[1]"), None);
        let damage = json_damage(b"{}", b"{\n\"a\": }").expect("is damaged");
        assert!(damage.contains("line 2"), "{damage}");
    }
}
