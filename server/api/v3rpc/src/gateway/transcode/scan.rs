//! Splits a body that arrives in chunks into JSON values. Syntax errors have the texts of Go's `encoding/json`.
//!
//! serde_json cannot do this: it would restart with every chunk of an incomplete value, and does not report what it
//! expected.

use bytes::{Buf as _, Bytes, BytesMut};

use super::TranscodeError;

/// Maximum nesting depth of objects and arrays.
const DEPTH_MAX: usize = 10_000;

/// Incremental scanner that splits input into top-level JSON values.
#[derive(Debug, Default)]
pub struct JsonSplitter {
    buffer: BytesMut,
    /// Bytes of `buffer` that belong to the current value.
    scanned: usize,
    expect: Expect,
    /// Closing brackets of the enclosing objects and arrays.
    open: Vec<u8>,
}

/// Scanner state: what is expected next.
#[derive(Clone, Copy, Debug, Default)]
enum Expect {
    #[default]
    Value,
    ElementOrEnd,
    Key,
    KeyOrEnd,
    Colon,
    CommaOrEnd,
    /// Inside a string; holds the state that follows it.
    Text(&'static Expect),
    Escape(&'static Expect),
    /// Inside a `\u` escape; holds the number of digits that remain after the next.
    Hex(u8, &'static Expect),
    /// Inside `true`, `false` or `null`; holds the position of the next letter.
    Literal(&'static str, usize),
    /// After a minus sign.
    Digit,
    /// After a leading zero.
    Point,
    Integer,
    FirstDecimal,
    Decimals,
    SignOrExponent,
    FirstExponent,
    Exponent,
}

impl JsonSplitter {
    /// Appends received bytes.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.extend_from_slice(chunk);
    }

    /// Returns the number of buffered bytes of an incomplete value.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the next value without surrounding whitespace, or `None` if it is incomplete. The value is well-formed,
    /// except that its strings may be invalid Unicode.
    ///
    /// # Errors
    ///
    /// Fails at the first invalid byte, and on every later call.
    #[allow(
        clippy::should_implement_trait,
        reason = "`None` is not final: more input may complete a value"
    )]
    pub fn next(&mut self) -> Result<Option<Bytes>, TranscodeError> {
        loop {
            if self.open.is_empty() && matches!(self.expect, Expect::CommaOrEnd) {
                self.expect = Expect::Value;
                let value = self.buffer.split_to(std::mem::take(&mut self.scanned));
                if value.len() > self.buffer.len() {
                    // The rest shares its allocation with the value, and would keep it for as long as a stream stays open.
                    self.buffer = BytesMut::from(&self.buffer[..]);
                }
                return Ok(Some(value.freeze()));
            }

            if matches!(self.expect, Expect::Text(_)) {
                // Fast path: most of a large body is string content.
                let rest = self.buffer.get(self.scanned..).unwrap_or_default();
                let is_plain = |byte: &&u8| !matches!(byte, b'"' | b'\\' | ..b' ');
                self.scanned += rest.iter().take_while(is_plain).count();
            }

            match self.buffer.get(self.scanned) {
                None => return Ok(None),
                Some(b' ' | b'\t' | b'\r' | b'\n') if self.scanned == 0 => self.buffer.advance(1),
                Some(byte) => self.step(*byte)?,
            }
        }
    }

    /// Like `next`, but at the end of the input, which also terminates a top-level number.
    ///
    /// # Errors
    ///
    /// Fails if the input ends inside a value.
    pub fn finish(&mut self) -> Result<Option<Bytes>, TranscodeError> {
        let mut last = self.next()?;
        if last.is_none() && self.expect.is_number_end() {
            self.expect = Expect::CommaOrEnd;
            last = self.next()?;
        }
        match last {
            None if self.buffered_bytes() > 0 => Err(TranscodeError("unexpected EOF".to_owned())),
            last => Ok(last),
        }
    }

    fn step(&mut self, byte: u8) -> Result<(), TranscodeError> {
        use Expect as E;

        self.expect = match (self.expect, byte) {
            (
                E::Value | E::ElementOrEnd | E::Key | E::KeyOrEnd | E::Colon | E::CommaOrEnd,
                b' ' | b'\t' | b'\r' | b'\n',
            ) => self.expect,
            (E::ElementOrEnd | E::KeyOrEnd | E::CommaOrEnd, _)
                if self.open.last() == Some(&byte) =>
            {
                self.open.pop();
                E::CommaOrEnd
            }
            (E::CommaOrEnd, b',') if self.open.last() == Some(&b'}') => E::Key,
            (E::CommaOrEnd, b',') | (E::Colon, b':') => E::Value,
            (E::Key | E::KeyOrEnd, b'"') => E::Text(&E::Colon),
            (E::Value | E::ElementOrEnd, b'"') => E::Text(&E::CommaOrEnd),
            (E::Value | E::ElementOrEnd, b'{' | b'[') if self.open.len() == DEPTH_MAX => {
                return Err(syntax_error(byte, "exceeded max depth"));
            }
            (E::Value | E::ElementOrEnd, b'{') => {
                self.open.push(b'}');
                E::KeyOrEnd
            }
            (E::Value | E::ElementOrEnd, b'[') => {
                self.open.push(b']');
                E::ElementOrEnd
            }
            (E::Value | E::ElementOrEnd, b't') => E::Literal("true", 1),
            (E::Value | E::ElementOrEnd, b'f') => E::Literal("false", 1),
            (E::Value | E::ElementOrEnd, b'n') => E::Literal("null", 1),
            (E::Literal(literal, at), _) if literal.as_bytes().get(at) == Some(&byte) => {
                if at + 1 == literal.len() {
                    E::CommaOrEnd
                } else {
                    E::Literal(literal, at + 1)
                }
            }
            (E::Text(next), b'"') => *next,
            (E::Text(next), b'\\') => E::Escape(next),
            (E::Escape(next), b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"') => {
                E::Text(next)
            }
            (E::Escape(next), b'u') => E::Hex(3, next),
            (E::Hex(0, next), _) if byte.is_ascii_hexdigit() => E::Text(next),
            (E::Hex(left, next), _) if byte.is_ascii_hexdigit() => E::Hex(left - 1, next),
            (E::Value | E::ElementOrEnd, b'-') => E::Digit,
            (E::Value | E::ElementOrEnd | E::Digit, b'0') => E::Point,
            (E::Value | E::ElementOrEnd | E::Digit, b'1'..=b'9') => E::Integer,
            (E::Integer, b'0'..=b'9') => E::Integer,
            (E::Point | E::Integer, b'.') => E::FirstDecimal,
            (E::FirstDecimal | E::Decimals, b'0'..=b'9') => E::Decimals,
            (E::Point | E::Integer | E::Decimals, b'e' | b'E') => E::SignOrExponent,
            (E::SignOrExponent, b'+' | b'-') => E::FirstExponent,
            (E::SignOrExponent | E::FirstExponent | E::Exponent, b'0'..=b'9') => E::Exponent,
            (expect, _) if expect.is_number_end() => {
                // The byte follows the number, so it is scanned again in the new state.
                self.expect = E::CommaOrEnd;
                return Ok(());
            }
            (expect, _) => return Err(syntax_error(byte, &self.context(expect))),
        };
        self.scanned += 1;
        Ok(())
    }

    /// Returns Go's description of the context of an unexpected byte.
    fn context(&self, expect: Expect) -> String {
        let context = match expect {
            Expect::Value | Expect::ElementOrEnd => "looking for beginning of value",
            Expect::Key | Expect::KeyOrEnd => "looking for beginning of object key string",
            Expect::Colon => "after object key",
            Expect::CommaOrEnd if self.open.last() == Some(&b'}') => "after object key:value pair",
            Expect::Text(_) => "in string literal",
            Expect::Escape(_) => "in string escape code",
            Expect::Hex(..) => "in \\u hexadecimal character escape",
            Expect::Literal(literal, at) => {
                let expected = literal.get(at..=at).unwrap_or_default();
                return format!("in literal {literal} (expecting '{expected}')");
            }
            Expect::Digit => "in numeric literal",
            Expect::FirstDecimal => "after decimal point in numeric literal",
            Expect::SignOrExponent | Expect::FirstExponent => "in exponent of numeric literal",
            _ => "after array element",
        };
        context.to_owned()
    }
}

impl Expect {
    const fn is_number_end(self) -> bool {
        use Expect as E;
        matches!(self, E::Point | E::Integer | E::Decimals | E::Exponent)
    }
}

fn syntax_error(byte: u8, context: &str) -> TranscodeError {
    let escaped = match byte {
        b'"' => "\"".to_owned(),
        _ => char::from(byte).escape_debug().to_string(),
    };
    TranscodeError(format!("invalid character '{escaped}' {context}"))
}
