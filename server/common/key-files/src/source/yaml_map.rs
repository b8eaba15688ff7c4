//! Reads a flat map in YAML or JSON. Scalars are taken as written, so `0755`, `1.10` and `no` keep their spelling.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::{fmt, iter};

use kvorum_admin_api::base64;
use saphyr_parser::{Event, Parser, ScanError, Span, Tag};
use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::FileError;

const NESTED: &str = "a value is nested; write it as a string, or store whole files: import their directory, or choose Upload in the console";
const NOT_A_MAP: &str = "expected one map of keys and values, such as `/shop/mode: safe`";
const ALIASES_TOO_LARGE: &str =
    "the aliases expand to more than 16 MiB; split the file, or write the values out";
/// Total size of the values that aliases repeat, in bytes. A small file could otherwise expand to gigabytes.
const ALIAS_BYTES_MAX: usize = 16 << 20;

/// A key or a value, with the number of its line.
pub(crate) type Scalar = (usize, Vec<u8>);

/// Returns the keys and the values in turn.
pub(crate) fn read(text: &str) -> Result<Vec<Scalar>, FileError> {
    // JSON is not quite a subset of YAML, which has no surrogate pairs.
    let mut json = serde_json::Deserializer::from_str(text);
    match json.deserialize_map(RawEntries) {
        Ok(parts) if json.end().is_ok() => read_json(text, &parts),
        _ => read_yaml(Parser::new_from_str(text)),
    }
}

/// Like [`read`] for the start of a file, without the errors that its missing rest may cause.
pub(crate) fn check_start(start: &str) -> Result<(), FileError> {
    // What is a syntax error in YAML may be valid in JSON, so only the structure of JSON is checked.
    let is_json = start.trim_start().starts_with('{')
        && serde_json::from_str::<IgnoredAny>(start).is_err_and(|error| error.is_eof());

    let has_seen_end = Cell::new(false);
    let end = iter::from_fn(|| {
        has_seen_end.set(true);
        None
    });
    let events = Parser::new_from_iter(start.chars().chain(end)).take_while(|event| match event {
        Err(_) => !is_json && !has_seen_end.get(),
        // A part of base64 is not base64.
        Ok((Event::Scalar(.., Some(_)), _)) => !has_seen_end.get(),
        Ok(_) => true,
    });
    read_yaml(events).map(drop)
}

struct RawEntries;

impl<'a> Visitor<'a> for RawEntries {
    type Value = Vec<&'a RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut parts = Vec::new();
        while let Some((key, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            parts.extend([key, value]);
        }
        Ok(parts)
    }
}

/// `parts` are slices of `text`, in order.
fn read_json(text: &str, parts: &[&RawValue]) -> Result<Vec<Scalar>, FileError> {
    let (mut line, mut counted) = (1, 0);
    let mut scalars = Vec::new();
    for part in parts.iter().map(|part| part.get()) {
        let offset = part.as_ptr().addr() - text.as_ptr().addr();
        line += text[counted..offset].matches('\n').count();
        counted = offset;

        let scalar = match part.as_bytes() {
            [b'{' | b'[', ..] => Err(NESTED),
            [b'"', ..] => serde_json::from_str(part).map_err(|_| "a string is not valid Unicode"),
            _ => Ok(part.to_owned()),
        };
        scalars.push((
            line,
            scalar
                .map_err(|problem| FileError::new(line, problem))?
                .into_bytes(),
        ));
    }
    Ok(scalars)
}

fn read_yaml<'a>(
    events: impl Iterator<Item = Result<(Event<'a>, Span), ScanError>>,
) -> Result<Vec<Scalar>, FileError> {
    let mut scalars: Vec<Scalar> = Vec::new();
    // Position in `scalars` by the ID of an anchor.
    let mut anchors = BTreeMap::new();
    let mut is_in_map = false;
    let mut alias_bytes = 0;

    for event in events {
        let (event, span) = event?;
        let line = span.start.line();
        let invalid = |problem| FileError::new(line, problem);
        match event {
            Event::Scalar(text, _, anchor, tag) if is_in_map => {
                anchors.insert(anchor, scalars.len());
                scalars.push((line, decode(&text, tag.as_deref()).map_err(invalid)?));
            }
            Event::Alias(anchor) => {
                let position = anchors
                    .get(&anchor)
                    .filter(|_| is_in_map)
                    .ok_or_else(|| invalid(NESTED))?;
                let value = &scalars[*position].1;

                alias_bytes += value.len();
                if alias_bytes > ALIAS_BYTES_MAX {
                    return Err(invalid(ALIASES_TOO_LARGE));
                }
                scalars.push((line, value.clone()));
            }
            Event::MappingStart(..) | Event::SequenceStart(..) if is_in_map => {
                let key_line = scalars
                    .last()
                    .filter(|_| scalars.len() % 2 == 1)
                    .map_or(line, |key| key.0);
                return Err(FileError::new(key_line, NESTED));
            }
            Event::MappingStart(..) if scalars.is_empty() => is_in_map = true,
            Event::MappingEnd => is_in_map = false,
            // An empty document.
            Event::Scalar(text, ..) if text.is_empty() => {}
            Event::Scalar(..) | Event::MappingStart(..) | Event::SequenceStart(..) => {
                return Err(invalid(NOT_A_MAP));
            }
            _ => {}
        }
    }
    Ok(scalars)
}

fn decode(text: &str, tag: Option<&Tag>) -> Result<Vec<u8>, &'static str> {
    match tag {
        Some(tag) if !tag.is_yaml_core_schema() => {
            Err("this tag is unknown; put the value in quotes to store it as text")
        }
        Some(tag) if tag.suffix == "binary" => {
            base64::decode(&String::from_iter(text.split_ascii_whitespace()))
                .ok_or("a !!binary value is not base64")
        }
        _ => Ok(text.into()),
    }
}
