//! Reads a flat map in YAML. Scalars are taken as written, so `0755`, `1.10` and `no` keep their spelling.

use std::cell::Cell;
use std::collections::BTreeMap;

use kvorum_admin_api::base64;
use saphyr_parser::{Event, Tag};

use super::feed::{Feed, Progress, Stop};
use super::text::{ENTRY_TOO_LARGE, Text};
use crate::FileError;
use crate::import::Import;
use crate::line::FileLine;
use crate::syntax::yaml_parser;

const NESTED: &str = "a value is nested; write it as a string, or store whole files: import their directory, or choose Upload in the console";
const NOT_A_MAP: &str = "expected one map of keys and values, such as `/shop/mode: safe`";
const ALIASES_TOO_LARGE: &str =
    "the anchors and aliases expand to more than 16 MiB; split the file, or write the values out";
/// Total size of the values that have an anchor or that aliases repeat, in bytes. A small file could otherwise expand to
/// gigabytes.
const ALIAS_BYTES_MAX: usize = 16 << 20;
/// Memory of an anchor besides its value, in bytes.
const ANCHOR_BYTES: usize = 128;

/// What precedes the text that the parser gets.
pub(super) enum Context {
    /// At most comments.
    Start,
    /// Entries on lines of their own, with this many spaces before them.
    Lines { indentation: usize },
    /// An opening brace, and any number of entries with their commas.
    Braces,
}

/// Reads the rest of a file.
pub(super) fn read(
    text: &mut Text<'_>,
    context: &Context,
    import: &mut Import<'_>,
) -> Result<(), FileError> {
    // These put the parser into the state in which it would be here. Without the dashes, it would read all that is in
    // braces before its first event, because that might be a key.
    let (start, skipped_scalars) = match context {
        Context::Start => (String::new(), 0),
        Context::Lines { indentation } => (" ".repeat(*indentation) + "'': ''\n", 2),
        Context::Braces => ("--- { ".to_owned(), 0),
    };
    let earlier_lines = text.line - 1 - start.matches('\n').count();

    let progress = Cell::new(Progress::default());
    let stop = Cell::new(None);
    let mut feed = Feed::new(start, text, &progress, &stop);
    let mut map = Map {
        skipped_scalars,
        ..Map::default()
    };

    let mut line = earlier_lines + 1;
    for event in yaml_parser(&mut feed) {
        // After a stop, the parser sees an end that the file does not have.
        if let Some(stop) = stop.take() {
            return Err(map.explain(stop, line));
        }

        let (event, span) = event
            .map_err(|error| FileError::new(earlier_lines + error.marker().line(), error.info()))?;
        line = earlier_lines + span.start.line();
        map.accept(event, line, import)?;
        progress.set(Progress {
            chars: span.end.index(),
            is_in_map: map.is_open,
        });
    }
    Ok(())
}

#[derive(Default)]
struct Map {
    is_open: bool,
    has_ended: bool,
    /// Number of the next scalars that are not from the file.
    skipped_scalars: usize,
    /// The key whose value is next, with its line.
    key: Option<(usize, Vec<u8>)>,
    anchors: BTreeMap<usize, Vec<u8>>,
    alias_bytes: usize,
}

impl Map {
    fn accept(
        &mut self,
        event: Event<'_>,
        line: usize,
        import: &mut Import<'_>,
    ) -> Result<(), FileError> {
        let invalid = |problem| FileError::new(line, problem);

        let scalar = match event {
            Event::Scalar(text, _, anchor, tag) if self.is_open => {
                let scalar = decode(text.into_owned(), tag.as_deref()).map_err(invalid)?;
                if anchor != 0 {
                    self.alias_bytes += scalar.len() + ANCHOR_BYTES;
                    self.anchors.insert(anchor, scalar.clone());
                }
                scalar
            }
            Event::Alias(anchor) => {
                let scalar = self.anchors.get(&anchor).filter(|_| self.is_open);
                let scalar = scalar.ok_or_else(|| invalid(NESTED))?;
                self.alias_bytes += scalar.len();
                scalar.clone()
            }
            Event::MappingStart(..) if !self.is_open && (!self.has_ended || import.is_empty()) => {
                self.is_open = true;
                return Ok(());
            }
            Event::MappingEnd => {
                self.is_open = false;
                self.has_ended = true;
                return Ok(());
            }
            // An empty document.
            Event::Scalar(text, ..) if text.is_empty() => return Ok(()),
            Event::Scalar(..) | Event::MappingStart(..) | Event::SequenceStart(..) => {
                return Err(self.explain(Stop::NotFlat, line));
            }
            _ => return Ok(()),
        };

        if self.alias_bytes > ALIAS_BYTES_MAX {
            return Err(invalid(ALIASES_TOO_LARGE));
        }
        self.add(scalar, line, import)
    }

    fn add(
        &mut self,
        scalar: Vec<u8>,
        line: usize,
        import: &mut Import<'_>,
    ) -> Result<(), FileError> {
        if self.skipped_scalars > 0 {
            self.skipped_scalars -= 1;
            return Ok(());
        }

        let Some((line, key)) = self.key.take() else {
            self.key = Some((line, scalar));
            return Ok(());
        };
        let entry = FileLine {
            key,
            value: scalar,
            lease: 0,
        };
        import.add_entry(line, &entry)
    }

    /// A problem with a value has the line of its key.
    fn explain(&self, stop: Stop, line: usize) -> FileError {
        let problem = match stop {
            Stop::Failed(error) => return error,
            Stop::TooLarge => ENTRY_TOO_LARGE,
            Stop::NotFlat if self.is_open => NESTED,
            Stop::NotFlat => NOT_A_MAP,
        };
        FileError::new(self.key.as_ref().map_or(line, |key| key.0), problem)
    }
}

fn decode(text: String, tag: Option<&Tag>) -> Result<Vec<u8>, &'static str> {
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
