//! Converts JSON values to encoded messages by protojson's rules: field names in either spelling, unknown fields
//! ignored, duplicate fields rejected.
//!
//! prost-reflect provides the descriptors, but its parser is not used: it accepts duplicate fields, rounds large
//! numbers (`9007199254740993.0`), rejects numbers that protojson accepts (`"1e3"`), and does not report where an
//! invalid value starts.

use std::str;

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use prost::encoding;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::de::IgnoredAny;

use super::{MESSAGE_DEPTH_MAX, TranscodeError};

/// Magnitude from which `f64` cannot represent every integer.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

pub(super) fn message(
    json: &[u8],
    descriptor: &MessageDescriptor,
) -> Result<Vec<u8>, TranscodeError> {
    Reader {
        json,
        offset: 0,
        depth: 0,
    }
    .message(descriptor)
}

/// Parser for a value whose syntax the scanner has already validated.
struct Reader<'a> {
    json: &'a [u8],
    offset: usize,
    /// Current message nesting depth.
    depth: usize,
}

/// Bracket, string, number or literal.
struct Token<'a> {
    offset: usize,
    raw: &'a [u8],
    /// Content of a string.
    text: Option<String>,
}

impl<'a> Reader<'a> {
    fn message(&mut self, descriptor: &MessageDescriptor) -> Result<Vec<u8>, TranscodeError> {
        if self.depth == MESSAGE_DEPTH_MAX {
            return Err(TranscodeError::proto("exceeded max recursion depth"));
        }

        self.depth += 1;
        self.open(b"{")?;
        let mut out = Vec::new();
        let mut seen = Vec::new();
        let mut oneofs = Vec::new();

        loop {
            let token = self.token()?;
            let Some(name) = &token.text else {
                self.depth -= 1;
                return Ok(out);
            };

            let field = descriptor.get_field_by_json_name(name);
            let Some(field) = field.or_else(|| descriptor.get_field_by_name(name)) else {
                self.skip()?;
                continue;
            };

            let raw = String::from_utf8_lossy(token.raw);
            if seen.contains(&field.number()) {
                return Err(self.error_at("", token.offset, &format!("duplicate field {raw}")));
            }

            seen.push(field.number());
            if self.peek() == Some(b'n') {
                self.token()?;
                continue;
            }
            if let Some(oneof) = field.containing_oneof() {
                if oneofs.contains(&oneof) {
                    let oneof = oneof.full_name();
                    let text = format!("error parsing {raw}, oneof {oneof} is already set");
                    return Err(self.error_at("", token.offset, &text));
                }
                oneofs.push(oneof);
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

    /// Encodes one value with its field key. Repeated numbers are written unpacked, which every decoder accepts.
    fn value(&mut self, field: &FieldDescriptor, out: &mut Vec<u8>) -> Result<(), TranscodeError> {
        let kind = field.kind();
        if let Kind::Message(descriptor) = &kind {
            encoding::bytes::encode(field.number(), &self.message(descriptor)?, out);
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
            self.error_at("", token.offset, &text)
        })
    }

    /// Skips the value of an unknown field. Iterative, so that deep nesting cannot overflow the stack.
    fn skip(&mut self) -> Result<(), TranscodeError> {
        let mut depth = 0_usize;
        loop {
            match self.token()?.raw {
                b"{" | b"[" => depth += 1,
                b"}" | b"]" => depth = depth.saturating_sub(1),
                _ => {}
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }

    fn open(&mut self, bracket: &[u8]) -> Result<(), TranscodeError> {
        let token = self.token()?;
        if token.raw == bracket {
            return Ok(());
        }
        let text = format!("unexpected token {}", String::from_utf8_lossy(token.raw));
        Err(self.error_at("syntax error ", token.offset, &text))
    }

    fn rest(&self) -> &'a [u8] {
        self.json.get(self.offset..).unwrap_or_default()
    }

    /// Returns the first byte of the next token.
    fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\t' | b'\r' | b'\n' | b',' | b':') = self.rest().first() {
            self.offset += 1;
        }
        self.rest().first().copied()
    }

    fn token(&mut self) -> Result<Token<'a>, TranscodeError> {
        let first = self.peek();
        let offset = self.offset;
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
        self.offset += length;

        let text = match first {
            Some(b'"') => {
                // Fails for an unpaired surrogate or invalid UTF-8.
                let text = serde_json::from_slice(raw);
                Some(text.map_err(|_| self.error_at("syntax error ", offset, "invalid string"))?)
            }
            _ => None,
        };
        Ok(Token { offset, raw, text })
    }

    /// Returns an error with the line and column of `offset`, both 1-based. Columns count characters.
    fn error_at(&self, kind: &str, offset: usize, text: &str) -> TranscodeError {
        let before = String::from_utf8_lossy(self.json.get(..offset).unwrap_or_default());
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        TranscodeError::proto(format_args!("{kind}(line {line}:{column}): {text}"))
    }
}

/// Encodes a scalar value. Returns `None` if the token is invalid for the type.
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
            // An unknown enum name is treated as unset.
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

/// Parses an integer as protojson does: `7`, `7.0`, `70e-1`, or any of these as a string.
fn integer<T: TryFrom<i128>>(token: &Token<'_>) -> Option<T> {
    let number = token.text.as_deref().or(str::from_utf8(token.raw).ok())?;
    serde_json::from_str::<IgnoredAny>(number).ok()?;
    if let Ok(value) = number.parse::<i128>() {
        return T::try_from(value).ok();
    }
    let number: f64 = number.parse().ok()?;
    let is_exact = number.fract() == 0.0 && number.abs() < EXACT_MAX;
    is_exact.then(|| T::try_from(number as i128).ok())?
}

/// Decodes standard or URL-safe base64, with optional padding.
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
