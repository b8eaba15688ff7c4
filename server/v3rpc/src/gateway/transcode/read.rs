//! JSON values to encoded messages, under protojson's rules: names in either spelling, unknown ones dropped, repeated
//! ones refused.
//!
//! prost-reflect describes the messages, but does not read them: it takes repeated names, rounds large numbers
//! (`9007199254740993.0`), refuses numbers that protojson takes (`"1e3"`), and does not tell where a wrong value begins.

use std::str;

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use prost::encoding;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::de::IgnoredAny;

use super::{MESSAGE_DEPTH_MAX, Malformed};

/// From here on, floating-point numbers leave out some whole numbers.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

pub(super) fn message(json: &[u8], shape: &MessageDescriptor) -> Result<Vec<u8>, Malformed> {
    let at = 0;
    let depth = 0;
    Reader { json, at, depth }.message(shape)
}

/// Walks through a value whose brackets, commas and colons are known to be where they belong.
struct Reader<'a> {
    json: &'a [u8],
    at: usize,
    /// Messages around the current one.
    depth: usize,
}

/// A bracket, a string, a number or a word.
struct Token<'a> {
    at: usize,
    raw: &'a [u8],
    /// Content of a string.
    text: Option<String>,
}

impl<'a> Reader<'a> {
    fn message(&mut self, shape: &MessageDescriptor) -> Result<Vec<u8>, Malformed> {
        if self.depth == MESSAGE_DEPTH_MAX {
            return Err(Malformed::proto("exceeded max recursion depth"));
        }

        self.depth += 1;
        self.open(b"{")?;
        let mut out = Vec::new();
        let mut seen = Vec::new();
        let mut chosen = Vec::new();

        loop {
            let token = self.token()?;
            let Some(name) = &token.text else {
                self.depth -= 1;
                return Ok(out);
            };

            let field = shape.get_field_by_json_name(name);
            let Some(field) = field.or_else(|| shape.get_field_by_name(name)) else {
                self.skip()?;
                continue;
            };

            let raw = String::from_utf8_lossy(token.raw);
            if seen.contains(&field.number()) {
                return Err(self.fault("", token.at, &format!("duplicate field {raw}")));
            }

            seen.push(field.number());
            if self.peek() == Some(b'n') {
                self.token()?;
                continue;
            }
            if let Some(oneof) = field.containing_oneof() {
                if chosen.contains(&oneof) {
                    let oneof = oneof.full_name();
                    let text = format!("error parsing {raw}, oneof {oneof} is already set");
                    return Err(self.fault("", token.at, &text));
                }
                chosen.push(oneof);
            }

            if field.is_list() {
                self.open(b"[")?;
                while self.peek() != Some(b']') {
                    self.value(&field, &mut out)?;
                }
                self.token()?;
            } else {
                self.value(&field, &mut out)?;
            }
        }
    }

    /// One value with its key. Numbers of a list are written one by one, which every reader takes.
    fn value(&mut self, field: &FieldDescriptor, out: &mut Vec<u8>) -> Result<(), Malformed> {
        let kind = field.kind();
        if let Kind::Message(shape) = &kind {
            encoding::bytes::encode(field.number(), &self.message(shape)?, out);
            return Ok(());
        }

        let token = self.token()?;
        scalar(field.number(), &kind, &token, out).ok_or_else(|| {
            let kind = match kind {
                Kind::Enum(_) => "enum".to_owned(),
                other => format!("{other:?}"),
            };
            let name = field.json_name();
            let raw = String::from_utf8_lossy(token.raw);
            let text = format!("invalid value for {kind} field {name}: {raw}");
            self.fault("", token.at, &text)
        })
    }

    /// Passes over the value of a name that nobody knows, however deep it is: what is not kept costs no stack.
    fn skip(&mut self) -> Result<(), Malformed> {
        let mut open = 0_usize;
        loop {
            match self.token()?.raw {
                b"{" | b"[" => open += 1,
                b"}" | b"]" => open = open.saturating_sub(1),
                _ => {}
            }
            if open == 0 {
                return Ok(());
            }
        }
    }

    fn open(&mut self, bracket: &[u8]) -> Result<(), Malformed> {
        let token = self.token()?;
        if token.raw == bracket {
            return Ok(());
        }
        let text = format!("unexpected token {}", String::from_utf8_lossy(token.raw));
        Err(self.fault("syntax error ", token.at, &text))
    }

    fn rest(&self) -> &'a [u8] {
        self.json.get(self.at..).unwrap_or_default()
    }

    /// The first byte of the next token.
    fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\t' | b'\r' | b'\n' | b',' | b':') = self.rest().first() {
            self.at += 1;
        }
        self.rest().first().copied()
    }

    fn token(&mut self) -> Result<Token<'a>, Malformed> {
        let first = self.peek();
        let at = self.at;
        let rest = self.rest();
        let mut escaped = false;
        let is_last = |byte: &u8| match first {
            Some(b'"') => {
                let is_last = *byte == b'"' && !escaped;
                escaped = *byte == b'\\' && !escaped;
                is_last
            }
            Some(b'{' | b'}' | b'[' | b']') => true,
            _ => b" \t\r\n,:]}".contains(byte),
        };
        let end = rest.iter().skip(1).position(is_last);

        let length = match (first, end) {
            (Some(b'"'), Some(end)) => end + 2,
            (_, Some(end)) => end + 1,
            (_, None) => rest.len(),
        };
        let raw = rest.get(..length).unwrap_or_default();
        self.at += length;

        let text = match first {
            Some(b'"') => {
                // An escape may stand for half a character.
                let text = serde_json::from_slice(raw);
                Some(text.map_err(|_| self.fault("syntax error ", at, "invalid string"))?)
            }
            _ => None,
        };
        Ok(Token { at, raw, text })
    }

    /// An error with line and column, both from 1, the column in characters.
    fn fault(&self, kind: &str, at: usize, text: &str) -> Malformed {
        let before = String::from_utf8_lossy(self.json.get(..at).unwrap_or_default());
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|letter| *letter != '\n');
        let column = column.count() + 1;
        Malformed::proto(format_args!("{kind}(line {line}:{column}): {text}"))
    }
}

/// Encodes a value that is no message, or returns nothing if it does not fit.
fn scalar(number: u32, kind: &Kind, token: &Token<'_>, out: &mut Vec<u8>) -> Option<()> {
    match (kind, &token.text) {
        (Kind::Bool, None) => match token.raw {
            b"true" => encoding::bool::encode(number, &true, out),
            b"false" => encoding::bool::encode(number, &false, out),
            _ => return None,
        },
        (Kind::String, Some(text)) => encoding::string::encode(number, text, out),
        (Kind::Bytes, Some(text)) => encoding::bytes::encode(number, &base64(text)?, out),
        (Kind::Enum(names), Some(name)) => {
            // A name that the enumeration does not have counts as not given.
            if let Some(value) = names.get_value_by_name(name) {
                encoding::int32::encode(number, &value.number(), out);
            }
        }
        (Kind::Enum(_) | Kind::Int32, _) => encoding::int32::encode(number, &integer(token)?, out),
        (Kind::Int64, _) => encoding::int64::encode(number, &integer(token)?, out),
        (Kind::Uint32, _) => encoding::uint32::encode(number, &integer(token)?, out),
        (Kind::Uint64, _) => encoding::uint64::encode(number, &integer(token)?, out),
        _ => return None,
    }
    Some(())
}

/// A whole number as protojson takes it: `7`, `7.0`, `70e-1`, and the same as a string.
fn integer<T: TryFrom<i128>>(token: &Token<'_>) -> Option<T> {
    let number = token.text.as_deref().or(str::from_utf8(token.raw).ok())?;
    serde_json::from_str::<IgnoredAny>(number).ok()?;
    if let Ok(whole) = number.parse::<i128>() {
        return T::try_from(whole).ok();
    }
    let number: f64 = number.parse().ok()?;
    let is_exact = number.fract() == 0.0 && number.abs() < EXACT_MAX;
    is_exact.then(|| T::try_from(number as i128).ok())?
}

/// The alphabet is told by the letters; padding may be left out.
fn base64(text: &str) -> Option<Vec<u8>> {
    let alphabet = if text.contains(['-', '_']) {
        alphabet::URL_SAFE
    } else {
        alphabet::STANDARD
    };
    let config = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let text = text.replace(['\r', '\n'], "");
    GeneralPurpose::new(&alphabet, config).decode(text).ok()
}
