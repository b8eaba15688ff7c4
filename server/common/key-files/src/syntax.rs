//! Checks values that are JSON or YAML files.

use std::collections::HashSet;

use saphyr_parser::{BufferedInput, Event, Parser};
use serde::de::IgnoredAny;

use crate::FileError;

/// Deepest nesting of YAML that is checked. Common parsers have such a limit too.
const NESTING_MAX: usize = 128;

/// The language that a value is expected to be in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// One JSON value.
    Json,
    /// Any number of YAML documents.
    Yaml,
}

impl Syntax {
    /// Returns the syntax that the extension of a key stands for.
    #[must_use]
    pub fn of_name(key: &[u8]) -> Option<Self> {
        let dot = key.iter().rposition(|byte| *byte == b'.')?;
        match &key[dot..].to_ascii_lowercase()[..] {
            b".json" => Some(Self::Json),
            b".yaml" | b".yml" => Some(Self::Yaml),
            _ => None,
        }
    }

    /// Returns the syntax in which a value is a map or a list. Almost any text is a valid YAML scalar.
    #[must_use]
    pub fn of_value(value: &[u8]) -> Option<Self> {
        let text = crate::text(value).ok()?;
        if text.trim_start().starts_with(['{', '[']) && Self::Json.check(value).is_ok() {
            return Some(Self::Json);
        }
        (has_yaml_collection(text) == Ok(true)).then_some(Self::Yaml)
    }

    /// Returns the name that is displayed.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "JSON",
            Self::Yaml => "YAML",
        }
    }

    /// Parses a value, without expanding aliases.
    ///
    /// # Errors
    /// Returns the place at which the parser gave up, which may be after the mistake.
    pub fn check(self, value: &[u8]) -> Result<(), FileError> {
        let text = crate::text(value)?;
        match self {
            Self::Yaml => has_yaml_collection(text).map(drop),
            Self::Json => serde_json::from_str::<IgnoredAny>(text)
                .map(drop)
                .map_err(|error| {
                    let position = format!(" at line {} column {}", error.line(), error.column());
                    FileError::new(error.line(), error.to_string().trim_end_matches(&position))
                }),
        }
    }
}

/// Returns a parser of any source. With one type for all of them, the console has only one copy of its code.
pub(crate) fn yaml_parser<'a>(
    text: &'a mut (dyn Iterator<Item = char> + 'a),
) -> Parser<'a, BufferedInput<&'a mut (dyn Iterator<Item = char> + 'a)>> {
    Parser::new_from_iter(text)
}

/// A YAML map whose end has not been read yet.
#[derive(Default)]
struct OpenMap {
    keys: HashSet<String>,
    /// True if the last node was a key.
    is_at_key: bool,
}

impl OpenMap {
    /// Takes the first event of the next key or value. The parser itself accepts a repeated key.
    fn add(&mut self, event: &Event<'_>, line: usize) -> Result<(), FileError> {
        self.is_at_key = !self.is_at_key;
        match event {
            // Common parsers accept several merge keys.
            Event::Scalar(key, ..)
                if self.is_at_key && key != "<<" && !self.keys.insert(key.to_string()) =>
            {
                Err(FileError::new(line, "this key is repeated in its map"))
            }
            _ => Ok(()),
        }
    }
}

fn has_yaml_collection(text: &str) -> Result<bool, FileError> {
    // The enclosing collections, with `None` for a list.
    let mut open: Vec<Option<OpenMap>> = Vec::new();
    let mut has_collection = false;

    for event in yaml_parser(&mut text.chars()) {
        let (event, span) = event?;
        if let Some(Some(map)) = open.last_mut() {
            map.add(&event, span.start.line())?;
        }

        match event {
            Event::MappingStart(..) => open.push(Some(OpenMap::default())),
            Event::SequenceStart(..) => open.push(None),
            Event::MappingEnd | Event::SequenceEnd => drop(open.pop()),
            _ => {}
        }
        if open.len() > NESTING_MAX {
            let problem = format!("it is nested more than {NESTING_MAX} levels deep");
            return Err(FileError::new(span.start.line(), problem));
        }
        has_collection |= !open.is_empty();
    }
    Ok(has_collection)
}
