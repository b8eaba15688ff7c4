//! Reads a JSON map, and the output of `etcdctl get -w json`, one value at a time.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::other_tools::SEVERAL_RESPONSES;
use super::text::Text;
use crate::FileError;
use crate::import::Import;
use crate::line::{FileLine, check_selection};

/// Length up to which an invalid text may be the start of a number, with the white space before it.
const NUMBER_BYTES_MAX: usize = 1024;

/// Why a text does not start with what was expected.
enum Mismatch {
    /// It may if it is continued.
    TooShort,
    Other,
}

/// A result, and the text after it.
type Parsed<'a, T> = Result<(T, &'a str), Mismatch>;

/// Consumes the start of the text if `parse` accepts it.
fn take<T>(
    text: &mut Text<'_>,
    parse: impl Fn(&str) -> Parsed<'_, T>,
) -> Result<Option<T>, FileError> {
    loop {
        let rest = text.rest();
        let parsed = parse(rest).map(|(value, after)| (value, rest.len() - after.len()));
        match parsed {
            Ok((value, bytes)) => {
                text.consume(bytes);
                return Ok(Some(value));
            }
            Err(Mismatch::TooShort) if text.read_more()? => {}
            Err(_) => return Ok(None),
        }
    }
}

/// Consumes white space. Returns `false` if the file ends with it.
fn skip_space(text: &mut Text<'_>) -> Result<bool, FileError> {
    loop {
        text.consume(text.rest().len() - text.rest().trim_ascii_start().len());
        if !text.rest().is_empty() {
            return Ok(true);
        }
        if !text.read_more()? {
            return Ok(false);
        }
    }
}

/// Consumes this sign if it is next.
fn take_sign(text: &mut Text<'_>, sign: char) -> Result<bool, FileError> {
    let is_next = skip_space(text)? && text.rest().starts_with(sign);
    text.consume(usize::from(is_next));
    Ok(is_next)
}

/// Parses a value that something follows. At the end of the text, a number may have more digits.
fn value<'a, T: Deserialize<'a>>(text: &'a str) -> Parsed<'a, T> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    match values.next() {
        Some(Ok(value)) => match text[values.byte_offset()..].trim_ascii_start() {
            "" => Err(Mismatch::TooShort),
            after => Ok((value, after)),
        },
        // A number that is cut off after its sign or its point counts as invalid.
        Some(Err(error)) if !error.is_eof() && text.len() > NUMBER_BYTES_MAX => {
            Err(Mismatch::Other)
        }
        _ => Err(Mismatch::TooShort),
    }
}

/// Parses a field's name, with its colon.
fn name(text: &str) -> Parsed<'_, String> {
    if text.starts_with(|first| first != '"') {
        return Err(Mismatch::Other);
    }

    let (name, after) = value(text)?;
    Ok((name, after.strip_prefix(':').ok_or(Mismatch::Other)?))
}

/// Parses a key with a value that is not nested, and the comma after it. A number keeps its spelling.
fn entry(text: &str) -> Parsed<'_, FileLine> {
    let (key, after) = name(text)?;
    let (scalar, after): (String, _) = match after.trim_ascii_start().as_bytes() {
        [b'{' | b'[', ..] => return Err(Mismatch::Other),
        [b'"', ..] => value(after)?,
        _ => raw(after)?,
    };

    let line = FileLine {
        key: key.into_bytes(),
        value: scalar.into_bytes(),
        lease: 0,
    };
    match after.strip_prefix(',') {
        Some(after) => Ok((line, after)),
        None if after.starts_with('}') => Ok((line, after)),
        None => Err(Mismatch::Other),
    }
}

fn raw(text: &str) -> Parsed<'_, String> {
    let (raw, after) = value::<&RawValue>(text)?;
    Ok((raw.get().to_owned(), after))
}

/// Reads the opening brace of a map, and its entries as far as they are flat JSON. That is not quite a subset of YAML,
/// which has no surrogate pairs.
pub(super) fn read_entries(text: &mut Text<'_>, import: &mut Import<'_>) -> Result<(), FileError> {
    take_sign(text, '{')?;

    while skip_space(text)? {
        let number = text.line;
        let Some(line) = take(text, entry)? else {
            break;
        };
        import.add_entry(number, &line)?;
    }
    Ok(())
}

/// Reads the output of etcdctl, which omits fields that are empty.
pub(super) fn read_response(text: &mut Text<'_>, import: &mut Import<'_>) -> Result<(), FileError> {
    let (mut has_more, mut count, mut elements) = (false, 0, 0);

    take_sign(text, '{')?;
    loop {
        match require(text, name)?.as_str() {
            "kvs" if take_sign(text, '[')? => elements += read_elements(text, import)?,
            "more" => has_more = require(text, |text| value(text))?,
            "count" => count = require(text, |text| value(text))?,
            _ => require(text, |text| value::<IgnoredAny>(text)).map(drop)?,
        }
        if !take_sign(text, ',')? {
            break;
        }
    }

    if !take_sign(text, '}')? || skip_space(text)? {
        return Err(text.error(SEVERAL_RESPONSES));
    }
    check_selection(elements, count, has_more).map_err(|problem| text.error(problem))
}

/// Reads the rest of the list `kvs`, and returns its length.
fn read_elements(text: &mut Text<'_>, import: &mut Import<'_>) -> Result<usize, FileError> {
    let mut elements = 0;
    while !take_sign(text, ']')? {
        if elements > 0 && !take_sign(text, ',')? {
            return Err(text.error(SEVERAL_RESPONSES));
        }

        skip_space(text)?;
        let number = text.line;
        let mut element = require(text, raw)?;
        if element.contains('\n') {
            element = element.replace('\n', "");
        }

        let parsed = FileLine::parse(element.as_bytes());
        let parsed = parsed
            .ok_or_else(|| FileError::new(number, "an element of kvs is not a key in base64"))?;
        import.add_json(number, &parsed.line, &element)?;
        elements += 1;
    }
    Ok(elements)
}

fn require<T>(text: &mut Text<'_>, parse: impl Fn(&str) -> Parsed<'_, T>) -> Result<T, FileError> {
    skip_space(text)?;
    take(text, parse)?.ok_or_else(|| text.error(SEVERAL_RESPONSES))
}
