//! Cuts a body that arrives in pieces into JSON values, and refuses anything else in the words of Go's `encoding/json`.
//!
//! serde_json cannot do this: it would begin again with every piece of an unfinished value, and does not tell what it
//! expected.

use bytes::{Buf as _, Bytes, BytesMut};

use super::Malformed;

/// Objects and arrays inside each other.
const DEPTH_MAX: usize = 10_000;

/// A body on its way in.
#[derive(Debug, Default)]
pub struct Values {
    held: BytesMut,
    /// Bytes of `held` that belong to the current value.
    scanned: usize,
    expect: Expect,
    /// Closing brackets of the enclosing objects and arrays.
    open: Vec<u8>,
}

/// Next part of the text.
#[derive(Clone, Copy, Debug, Default)]
enum Expect {
    #[default]
    Value,
    ElementOrEnd,
    Key,
    KeyOrEnd,
    Colon,
    CommaOrEnd,
    /// Inside of a string, and what follows that.
    Text(&'static Expect),
    Escape(&'static Expect),
    /// Hexadecimal digits, with the number of those behind the next.
    Hex(u8, &'static Expect),
    /// The letter of a word at this place.
    Word(&'static str, usize),
    /// Behind a minus sign.
    Digit,
    /// Behind a leading zero.
    Point,
    Integer,
    FirstDecimal,
    Decimals,
    SignOrExponent,
    FirstExponent,
    Exponent,
}

impl Values {
    /// Takes what arrived.
    pub fn push(&mut self, piece: &[u8]) {
        self.held.extend_from_slice(piece);
    }

    /// Returns the number of buffered bytes of an incomplete value.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.held.len()
    }

    /// The next value, or nothing if it is not there yet: well-formed but for the inside of its strings, without blanks
    /// around it.
    ///
    /// # Errors
    ///
    /// At the first byte that cannot be right, and from then on.
    #[allow(
        clippy::should_implement_trait,
        reason = "nothing now may be something after the next piece"
    )]
    pub fn next(&mut self) -> Result<Option<Bytes>, Malformed> {
        loop {
            if self.open.is_empty() && matches!(self.expect, Expect::CommaOrEnd) {
                self.expect = Expect::Value;
                let value = self.held.split_to(std::mem::take(&mut self.scanned));
                return Ok(Some(value.freeze()));
            }

            if matches!(self.expect, Expect::Text(_)) {
                // Most of a large body is what strings hold.
                let rest = self.held.get(self.scanned..).unwrap_or_default();
                let is_plain = |byte: &&u8| !matches!(byte, b'"' | b'\\' | ..b' ');
                self.scanned += rest.iter().take_while(is_plain).count();
            }

            match self.held.get(self.scanned) {
                None => return Ok(None),
                Some(b' ' | b'\t' | b'\r' | b'\n') if self.scanned == 0 => self.held.advance(1),
                Some(byte) => self.step(*byte)?,
            }
        }
    }

    /// The last value, once no more will arrive: a number ends only here.
    ///
    /// # Errors
    ///
    /// If it ends in the middle of a value.
    pub fn finish(&mut self) -> Result<Option<Bytes>, Malformed> {
        let mut last = self.next()?;
        if last.is_none() && self.expect.is_number_end() {
            self.expect = Expect::CommaOrEnd;
            last = self.next()?;
        }
        match last {
            None if self.waiting() > 0 => Err(Malformed("unexpected EOF".to_owned())),
            last => Ok(last),
        }
    }

    fn step(&mut self, byte: u8) -> Result<(), Malformed> {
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
                return Err(refuse(byte, "exceeded max depth"));
            }
            (E::Value | E::ElementOrEnd, b'{') => {
                self.open.push(b'}');
                E::KeyOrEnd
            }
            (E::Value | E::ElementOrEnd, b'[') => {
                self.open.push(b']');
                E::ElementOrEnd
            }
            (E::Value | E::ElementOrEnd, b't') => E::Word("true", 1),
            (E::Value | E::ElementOrEnd, b'f') => E::Word("false", 1),
            (E::Value | E::ElementOrEnd, b'n') => E::Word("null", 1),
            (E::Word(word, at), _) if word.as_bytes().get(at) == Some(&byte) => {
                if at + 1 == word.len() {
                    E::CommaOrEnd
                } else {
                    E::Word(word, at + 1)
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
                // The byte comes after the number, and is looked at again.
                self.expect = E::CommaOrEnd;
                return Ok(());
            }
            (expect, _) => return Err(refuse(byte, &self.context(expect))),
        };
        self.scanned += 1;
        Ok(())
    }

    /// What was expected instead of a byte, as Go says it.
    fn context(&self, expect: Expect) -> String {
        let context = match expect {
            Expect::Value | Expect::ElementOrEnd => "looking for beginning of value",
            Expect::Key | Expect::KeyOrEnd => "looking for beginning of object key string",
            Expect::Colon => "after object key",
            Expect::CommaOrEnd if self.open.last() == Some(&b'}') => "after object key:value pair",
            Expect::Text(_) => "in string literal",
            Expect::Escape(_) => "in string escape code",
            Expect::Hex(..) => "in \\u hexadecimal character escape",
            Expect::Word(word, at) => {
                let expected = word.get(at..=at).unwrap_or_default();
                return format!("in literal {word} (expecting '{expected}')");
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

fn refuse(byte: u8, context: &str) -> Malformed {
    let shown = match byte {
        b'"' => "\"".to_owned(),
        _ => char::from(byte).escape_debug().to_string(),
    };
    Malformed(format!("invalid character '{shown}' {context}"))
}
