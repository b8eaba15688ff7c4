//! Text formats of Go's standard library that etcdctl uses: quoted strings, number errors, durations and sizes.

use std::num::{IntErrorKind, ParseIntError};

/// Integer parse error with the message of Go's `strconv.NumError`.
#[derive(Debug, thiserror::Error)]
#[error("strconv.{function}: parsing {}: {reason}", quote(text.as_bytes()))]
pub(crate) struct NumError {
    function: &'static str,
    text: String,
    reason: &'static str,
}

impl NumError {
    pub(crate) fn new(function: &'static str, text: &str, error: &ParseIntError) -> Self {
        let reason = match error.kind() {
            IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
            _ => "invalid syntax",
        };
        Self {
            function,
            text: text.to_owned(),
            reason,
        }
    }
}

/// Quotes bytes as `%q` does.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut quoted = String::new();
    push_quoted(&mut quoted, bytes);
    quoted
}

/// Like [`quote`], but appends the result.
pub(crate) fn push_quoted(quoted: &mut String, bytes: &[u8]) {
    let is_special = |byte: u8| !matches!(byte, b' '..=b'~') || byte == b'"' || byte == b'\\';

    quoted.push('"');
    for chunk in bytes.utf8_chunks() {
        let mut rest = chunk.valid();
        loop {
            let (plain, special) =
                rest.split_at(rest.bytes().position(is_special).unwrap_or(rest.len()));
            quoted.push_str(plain);
            let Some(c) = special.chars().next() else {
                break;
            };
            rest = &special[c.len_utf8()..];

            match c {
                '"' | '\\' => quoted.extend(['\\', c]),
                '\x07' => quoted.push_str("\\a"),
                '\x08' => quoted.push_str("\\b"),
                '\x0c' => quoted.push_str("\\f"),
                '\n' => quoted.push_str("\\n"),
                '\r' => quoted.push_str("\\r"),
                '\t' => quoted.push_str("\\t"),
                '\x0b' => quoted.push_str("\\v"),
                ..' ' | '\x7f' => push_byte(quoted, c as u8),
                c if is_printable(c) => quoted.push(c),
                c if u32::from(c) > 0xffff => quoted.push_str(&format!("\\U{:08x}", u32::from(c))),
                c => quoted.push_str(&format!("\\u{:04x}", u32::from(c))),
            }
        }
        for byte in chunk.invalid() {
            push_byte(quoted, *byte);
        }
    }

    quoted.push('"');
}

/// Returns `true` if Go prints a character beyond ASCII as it is.
fn is_printable(c: char) -> bool {
    // Rust agrees with Go, except that it escapes a combining mark at the start of a text.
    c.escape_debug().len() == 1 || String::from_iter(['a', c]).escape_debug().count() == 2
}

fn push_byte(quoted: &mut String, byte: u8) {
    quoted.extend(escape_byte(byte).map(char::from));
}

/// Returns a byte in the form `\x7f`.
pub(crate) fn escape_byte(byte: u8) -> [u8; 4] {
    let digit = |number: u8| b"0123456789abcdef"[usize::from(number)];
    [b'\\', b'x', digit(byte >> 4), digit(byte & 15)]
}

/// Parses a quoted string at the start of `text`, and returns its value and the remaining text.
pub(crate) fn unquote(text: &str) -> Option<(Vec<u8>, &str)> {
    let mut rest = text.strip_prefix('"')?;
    let mut value = Vec::new();
    loop {
        let c = rest.chars().next()?;
        rest = &rest[c.len_utf8()..];
        match c {
            '"' => return Some((value, rest)),
            '\\' => rest = unescape(rest, &mut value)?,
            c => value.extend(c.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
}

/// Parses the escape sequence after a backslash, and returns the remaining text.
fn unescape<'a>(text: &'a str, value: &mut Vec<u8>) -> Option<&'a str> {
    let number = |from: usize, digits: usize, radix: u32| {
        let number = u32::from_str_radix(text.get(from..from + digits)?, radix).ok()?;
        Some((number, text.get(from + digits..)?))
    };
    let simple = match text.chars().next()? {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 11,
        c @ ('\\' | '"' | '\'') => u8::try_from(c).ok()?,
        c @ ('x' | '0'..='7') => {
            let (byte, rest) = match c {
                'x' => number(1, 2, 16)?,
                _ => number(0, 3, 8)?,
            };
            value.push(u8::try_from(byte).ok()?);
            return Some(rest);
        }
        c @ ('u' | 'U') => {
            let (code, rest) = number(1, if c == 'u' { 4 } else { 8 }, 16)?;
            value.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes());
            return Some(rest);
        }
        _ => return None,
    };
    value.push(simple);
    text.get(1..)
}

/// Splits a line into words. Quotes preserve spaces, and double quotes also allow escapes. Returns `None` for an
/// unterminated quote or an invalid escape.
pub(crate) fn split_words(line: &str) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let after = match first {
            '"' => {
                let (word, after) = unquote(rest)?;
                words.push(word);
                after
            }
            '\'' => {
                let (word, after) = rest[1..].split_once('\'')?;
                words.push(word.into());
                after
            }
            _ => {
                let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
                words.push(rest[..end].into());
                &rest[end..]
            }
        };
        rest = after.trim_start();
    }

    Some(words)
}

/// Formats a size in powers of 1000, such as `20 kB`.
#[expect(clippy::cast_precision_loss, reason = "two digits are shown")]
pub fn format_bytes(bytes: i64) -> String {
    let mut value = bytes.max(0) as f64;
    let mut units = ["B", "kB", "MB", "GB", "TB", "PB", "EB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    while value >= 1000.0
        && let Some(next) = units.next()
    {
        value /= 1000.0;
        unit = next;
    }

    let value = (value * 10.0 + 0.5).floor() / 10.0;
    if value < 10.0 && unit != "B" {
        format!("{value:.1} {unit}")
    } else {
        format!("{value:.0} {unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_matches_go_and_round_trips() {
        let bytes = "a\"\\\n\x01\x7fé\u{200b}\u{e0001}'".as_bytes();
        let quoted = quote(&[bytes, b"\xff"].concat());
        assert_eq!(quoted, r#""a\"\\\n\x01\x7fé\u200b\U000e0001'\xff""#);
        let (read, rest) = unquote(&quoted).expect("well formed");
        assert_eq!((read, rest), ([bytes, b"\xff"].concat(), ""));
        assert_eq!(unquote("\"open"), None);
        assert_eq!(unquote(r#""\q""#), None);
    }

    #[test]
    fn quoting_keeps_combining_marks() {
        let text = "\u{301}e\u{301}\u{e01}\u{e31}";
        assert_eq!(quote(text.as_bytes()), format!("\"{text}\""));
    }

    #[test]
    fn splits_quoted_words() {
        let words: Vec<String> = split_words(r#" put key1 "a \"b\"" 'c d' --prefix"#)
            .expect("well formed")
            .into_iter()
            .map(|word| String::from_utf8(word).expect("text"))
            .collect();
        assert_eq!(words, ["put", "key1", "a \"b\"", "c d", "--prefix"]);
        assert!(split_words("put 'a").is_none());
    }

    #[test]
    fn formats_sizes() {
        let shown = [9, 999, 20_480, 2_147_483_648, 16_000_000].map(format_bytes);
        assert_eq!(shown, ["9 B", "999 B", "20 kB", "2.1 GB", "16 MB"]);
    }
}
