//! Prepares a file for its upload.

use std::collections::BTreeMap;

use kvorum_admin_api::display::{escaped, name_keys};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::line::{FileLine, JsonLine, ParsedLine, is_blank};
use crate::syntax::Syntax;
use crate::{FileError, map, other_tools, yaml};

/// What a command appends to an export that has failed. It is valid YAML, so it also survives other tools.
pub const FAILED_EXPORT: &str = "\nINCOMPLETE: the export failed here\n";

const INCOMPLETE: &str = "the export failed or was cut off; export the keys again";
const CUT_OFF: &str = "the export was cut off here, so it may lack keys";
const UNENCODED: &str = r#""key" and "value" must be base64. Write text as a map, such as {"/app/log": "info"}; for a binary key, add "binary": true"#;
const NOT_A_KEY: &str = r#"expected one JSON object with "key" and "value", like the first line"#;

/// Number of keys that a warning names.
const NAMED_KEYS: usize = 100;

/// The keys of an import.
#[derive(Debug)]
pub struct Import {
    /// The keys in the order of the source.
    pub entries: Vec<FileLine>,
    /// The same in a format that a member reads.
    pub upload: Vec<u8>,
    doubt: Option<FileError>,
    /// Keys that an export has turned into comments, because they had a lease.
    leased: Vec<Vec<u8>>,
}

/// Output of `etcdctl get -w json`.
#[derive(Deserialize)]
struct RangeResponse {
    header: Option<BTreeMap<String, IgnoredAny>>,
    kvs: Option<Vec<JsonLine>>,
}

impl Import {
    /// Creates the import of these keys.
    #[must_use]
    pub fn new(entries: Vec<FileLine>) -> Self {
        Self {
            upload: String::from_iter(entries.iter().map(FileLine::to_json)).into_bytes(),
            entries,
            doubt: None,
            leased: Vec::new(),
        }
    }

    /// Reads a flat map in YAML or JSON, JSON Lines, or the output of `etcdctl get -w json`.
    ///
    /// # Errors
    /// Returns the first problem. The member checks more, such as the prefix and the size of each key.
    pub fn read(file: &[u8]) -> Result<Self, FileError> {
        let text = crate::text(file)?;
        other_tools::check(text)?;
        check_complete(text)?;

        let comments = text
            .lines()
            .filter_map(|line| line.strip_prefix(yaml::LEASED));
        let leased = comments.filter_map(|line| Some(FileLine::parse(line.as_bytes())?.line.key));
        Ok(Self {
            leased: leased.collect(),
            ..Self::from_text(text)?
        })
    }

    /// Checks the start of a large file, so that a wrong one, such as a disk image or a log, need not be read to its end.
    ///
    /// # Errors
    /// Returns a problem that no continuation of the file would solve.
    pub fn check_start(start: &str) -> Result<(), FileError> {
        let start = crate::text(start.as_bytes())?;
        other_tools::check(start)?;

        // A part of a line may look like something else than the whole line.
        let lines = start.rsplit_once('\n').map_or(start, |(lines, _)| lines);
        let is_entry = |line: &[u8]| is_blank(line) || FileLine::parse(line).is_some();
        let is_export = lines.lines().map(str::as_bytes).all(is_entry);
        if is_export || is_json_lines(lines) || other_tools::is_range_response(start) {
            return Ok(());
        }
        map::check_start(lines)
    }

    fn from_text(text: &str) -> Result<Self, FileError> {
        match serde_json::from_str(text) {
            Ok(RangeResponse { header, kvs }) if header.is_some() || kvs.is_some() => {
                let pairs = kvs.into_iter().flatten().filter_map(JsonLine::decode);
                return Ok(Self::unconverted(text, pairs));
            }
            Err(error) if other_tools::is_range_response(text) => {
                return Err(other_tools::invalid_response(&error));
            }
            _ => {}
        }

        let lines = (1..)
            .zip(text.lines())
            .filter(|(_, line)| !is_blank(line.as_bytes()));
        let parsed = lines
            .map(|(number, line)| Ok((number, FileLine::parse(line.as_bytes()).ok_or(number)?)));
        match parsed.collect() {
            Ok(lines) => Self::from_lines(text, lines),
            Err(number) if is_json_lines(text) => {
                let line = text.lines().nth(number - 1).unwrap_or_default();
                let is_key = serde_json::from_str::<JsonLine>(line).is_ok();
                Err(FileError::new(
                    number,
                    if is_key { UNENCODED } else { NOT_A_KEY },
                ))
            }
            Err(_) => Self::from_map(text),
        }
    }

    /// Returns what the user should see before the import: lines that may be misread or are left out, and files that do not parse.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let invalid = self.entries.iter().filter_map(|entry| {
            let syntax = Syntax::of_name(&entry.key)?;
            let error = syntax.check(&entry.value).err()?;
            Some(format!(
                "{} is not valid {}: {error}",
                escaped(&entry.key),
                syntax.name()
            ))
        });
        let leased = (!self.leased.is_empty()).then(|| {
            let names = name_keys(
                self.leased.iter().take(NAMED_KEYS),
                self.leased.len() as u64,
            );
            format!("left out because of a lease at the time of the export: {names}")
        });

        self.doubt
            .iter()
            .map(FileError::to_string)
            .chain(leased)
            .chain(invalid)
            .collect()
    }

    fn unconverted(text: &str, lines: impl Iterator<Item = ParsedLine>) -> Self {
        Self {
            entries: lines.map(|parsed| parsed.line).collect(),
            upload: text.into(),
            doubt: None,
            leased: Vec::new(),
        }
    }

    fn from_lines(text: &str, lines: Vec<(usize, ParsedLine)>) -> Result<Self, FileError> {
        // The member rejects such a file if the import would delete the keys that it lacks.
        let open_exports: i64 = lines.iter().map(|(_, line)| line.marks.balance()).sum();
        let last = lines.last().filter(|_| open_exports > 0);
        let cut_off = last.map(|(number, _)| FileError::new(*number, CUT_OFF));

        let doubtful = lines.iter().find(|(_, line)| line.may_be_unencoded);
        match doubtful.map(|(number, _)| FileError::new(*number, UNENCODED)) {
            // Other tools do not mark binary keys, so other lines in base64 make it only a warning.
            Some(error) if lines.iter().all(|(_, line)| line.may_be_unencoded) => Err(error),
            doubt => Ok(Self {
                doubt: cut_off.or(doubt),
                ..Self::unconverted(text, lines.into_iter().map(|(_, line)| line))
            }),
        }
    }

    fn from_map(text: &str) -> Result<Self, FileError> {
        let mut import = Self::new(Vec::new());
        let mut first_lines = BTreeMap::new();
        let mut next_line = 1;

        let mut scalars = map::read(text)?.into_iter();
        while let Some(((line, key), (_, value))) = scalars.next().zip(scalars.next()) {
            if key.is_empty() {
                return Err(FileError::new(line, "a key is empty"));
            }
            if [&key[..], b": ", &value].concat() == FAILED_EXPORT.trim().as_bytes() {
                return Err(FileError::new(line, INCOMPLETE));
            }
            if let Some(first) = first_lines.insert(key.clone(), line) {
                let problem = format!(
                    "{} is repeated from line {first}; remove one",
                    escaped(&key)
                );
                return Err(FileError::new(line, problem));
            }

            // With these blank lines, the member's errors name the lines of the user's file.
            import.upload.extend((next_line..line).map(|_| b'\n'));
            next_line = next_line.max(line) + 1;
            let entry = FileLine {
                key,
                value,
                lease: 0,
            };
            import.upload.extend(entry.to_json().bytes());
            import.entries.push(entry);
        }
        Ok(import)
    }
}

fn is_json_lines(text: &str) -> bool {
    let first = text.lines().find(|line| !is_blank(line.as_bytes()));
    first.is_some_and(|first| {
        first.trim_start().starts_with('{') && serde_json::from_str::<JsonLine>(first).is_ok()
    })
}

fn check_complete(text: &str) -> Result<(), FileError> {
    if let Some(index) = text.lines().position(|line| line == FAILED_EXPORT.trim()) {
        return Err(FileError::new(index + 1, INCOMPLETE));
    }

    let count = |marker: &str| text.lines().filter(|line| *line == marker.trim()).count();
    if count(yaml::START) > count(yaml::END) {
        let problem =
            format!("{INCOMPLETE}. If you removed its end on purpose, remove its first line too");
        return Err(FileError::new(text.lines().count(), problem));
    }
    Ok(())
}
