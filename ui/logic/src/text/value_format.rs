//! Display formats for values, and a JSON pretty-printer that preserves every token.

use serde::de::IgnoredAny;

use crate::text::bytes;

/// Maximum number of bytes in a hex dump.
const HEX_BYTES_MAX: usize = 8 * 1024;
const INDENT: &str = "  ";

/// Display format of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueFormat {
    Text,
    Json,
    /// JSON or a Kubernetes object, converted by the server.
    Yaml,
    Hex,
}

impl ValueFormat {
    /// All formats, in display order.
    pub const ALL: [Self; 4] = [Self::Text, Self::Json, Self::Yaml, Self::Hex];

    /// Returns the query parameter value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
            Self::Yaml => "yaml",
            Self::Hex => "hex",
        }
    }

    /// Returns the name that is displayed.
    pub fn label(self) -> &'static str {
        match self {
            Self::Text => "Text",
            Self::Json => "JSON",
            Self::Yaml => "YAML",
            Self::Hex => "Hex",
        }
    }

    /// Returns the format with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }

    /// Returns `true` if the value can be shown in this format.
    pub fn supports(self, value: &[u8], has_yaml: bool) -> bool {
        match self {
            Self::Yaml => has_yaml,
            Self::Text => bytes::readable(value).is_some(),
            Self::Json => is_json(value),
            Self::Hex => true,
        }
    }

    /// Returns the most readable format.
    pub fn best(value: &[u8], has_yaml: bool) -> Self {
        let structured = matches!(value.first(), Some(b'{' | b'['));
        if structured && is_json(value) {
            Self::Json
        } else if bytes::readable(value).is_some() {
            Self::Text
        } else if has_yaml {
            Self::Yaml
        } else {
            Self::Hex
        }
    }
}

pub(crate) fn is_json(value: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(value).is_ok()
}

/// Kind of a JSON or YAML token, which determines its color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    Key,
    Text,
    Number,
    Literal,
    Punctuation,
}

impl TokenKind {
    /// Returns the CSS class.
    pub fn class(self) -> &'static str {
        match self {
            Self::Key => "json-key",
            Self::Text => "json-text",
            Self::Number => "json-number",
            Self::Literal => "json-literal",
            Self::Punctuation => "json-punctuation",
        }
    }
}

/// Returns a value's hex dump and whether it was truncated.
pub fn hex(value: &[u8]) -> (String, bool) {
    match value.get(..HEX_BYTES_MAX) {
        Some(head) if value.len() > HEX_BYTES_MAX => (bytes::hex_dump(head), true),
        _ => (bytes::hex_dump(value), false),
    }
}

/// Pretty-prints valid JSON, preserving number notation, key order and escapes.
pub fn format_json(json: &str) -> Vec<(TokenKind, String)> {
    let mut printer = PrettyPrinter::default();
    let mut rest = json.trim();
    while let Some(first) = rest.chars().next() {
        let len = token_len(rest, first);
        let (token, tail) = rest.split_at(len);
        rest = tail.trim_start();
        printer.add(token, first, rest);
    }
    printer.pieces
}

/// Removes the whitespace between the tokens of valid JSON.
pub(crate) fn compact_json(json: &str) -> String {
    let mut compact = String::with_capacity(json.len());
    let mut rest = json.trim_start();
    while let Some(first) = rest.chars().next() {
        let (token, tail) = rest.split_at(token_len(rest, first));
        compact.push_str(token);
        rest = tail.trim_start();
    }
    compact
}

#[derive(Default)]
struct PrettyPrinter {
    pieces: Vec<(TokenKind, String)>,
    depth: usize,
}

impl PrettyPrinter {
    fn add(&mut self, token: &str, first: char, rest: &str) {
        match first {
            '{' | '[' if rest.starts_with(['}', ']']) => self.punctuation(token.to_owned()),
            '{' | '[' => {
                self.depth += 1;
                self.punctuation(format!("{token}{}", self.newline()));
            }
            '}' | ']' if self.just_opened() => self.punctuation(token.to_owned()),
            '}' | ']' => {
                self.depth = self.depth.saturating_sub(1);
                self.punctuation(format!("{}{token}", self.newline()));
            }
            ',' => self.punctuation(format!(",{}", self.newline())),
            ':' => self.punctuation(": ".to_owned()),
            '"' if rest.starts_with(':') => self.pieces.push((TokenKind::Key, token.to_owned())),
            '"' => self.pieces.push((TokenKind::Text, token.to_owned())),
            '-' | '0'..='9' => self.pieces.push((TokenKind::Number, token.to_owned())),
            _ => self.pieces.push((TokenKind::Literal, token.to_owned())),
        }
    }

    fn punctuation(&mut self, text: String) {
        match self.pieces.last_mut() {
            Some((TokenKind::Punctuation, last)) => last.push_str(&text),
            _ => self.pieces.push((TokenKind::Punctuation, text)),
        }
    }

    /// Returns `true` between the brackets of an empty object or array, where no line break follows.
    fn just_opened(&self) -> bool {
        matches!(self.pieces.last(), Some((TokenKind::Punctuation, last)) if last.ends_with(['{', '[']))
    }

    fn newline(&self) -> String {
        format!("\n{}", INDENT.repeat(self.depth))
    }
}

/// Returns the length of the JSON token that starts with `first`.
pub(crate) fn token_len(rest: &str, first: char) -> usize {
    match first {
        '"' => string_len(rest),
        '{' | '}' | '[' | ']' | ',' | ':' => 1,
        _ => {
            let ends =
                |c: char| matches!(c, '{' | '}' | '[' | ']' | ',' | ':' | '"') || c.is_whitespace();
            rest.find(ends).unwrap_or(rest.len()).max(first.len_utf8())
        }
    }
}

fn string_len(rest: &str) -> usize {
    let mut escaped = false;
    for (index, c) in rest.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return index + 1,
            _ => {}
        }
    }

    rest.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pretty(json: &str) -> String {
        format_json(json)
            .into_iter()
            .map(|(_, text)| text)
            .collect()
    }

    #[test]
    fn preserves_key_order_and_numbers() {
        let json = r#"{"b":[1,2.50e+3],"a":{"x":null},"e":{},"f":[]}"#;
        let expected = "{\n  \"b\": [\n    1,\n    2.50e+3\n  ],\n  \"a\": {\n    \"x\": null\n  },\n  \"e\": {},\n  \"f\": []\n}";
        assert_eq!(pretty(json), expected);
        assert_eq!(pretty(expected), expected);
    }

    #[test]
    fn ignores_punctuation_in_strings() {
        let json = r#"["a{,\"}:b\\",true]"#;
        assert_eq!(pretty(json), "[\n  \"a{,\\\"}:b\\\\\",\n  true\n]");
    }

    #[test]
    fn distinguishes_keys_from_values() {
        let pieces = format_json(r#"{"k":"v"}"#);
        assert!(pieces.contains(&(TokenKind::Key, "\"k\"".into())));
        assert!(pieces.contains(&(TokenKind::Text, "\"v\"".into())));
    }

    #[test]
    fn detects_best_format() {
        for (value, has_yaml, best) in [
            (&b"{\"a\":1}"[..], true, ValueFormat::Json),
            (b"{a:1}", false, ValueFormat::Text),
            (b"42", false, ValueFormat::Text),
            (b"k8s\0\x0a", true, ValueFormat::Yaml),
            (b"k8t\0\x0a", false, ValueFormat::Hex),
            (b"", false, ValueFormat::Text),
        ] {
            assert_eq!(ValueFormat::best(value, has_yaml), best);
        }
    }

    #[test]
    fn terminates_on_invalid_json() {
        for json in ["", "\"open", "}}}]", "\\", "ü,", "[1 2", "\u{7f}"] {
            let _ = pretty(json);
        }
    }

    #[test]
    fn reports_truncated_hex_dump() {
        assert!(hex(&vec![0; HEX_BYTES_MAX + 1]).1);
        assert!(!hex(&vec![0; HEX_BYTES_MAX]).1);
    }
}
