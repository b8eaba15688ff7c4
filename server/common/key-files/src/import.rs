//! Prepares keys for their upload.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::io::{self, Write};

use kvorum_admin_api::changes::common_folder;
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::format;

use crate::line::FileLine;
use crate::syntax::Syntax;
use crate::{FileError, yaml};

/// Number of files that do not parse of which each has its own warning.
const NAMED_FILES: u64 = 100;
/// Number of keys that are remembered, to find repeated ones. Later keys are known to be new only if they are sorted.
const REMEMBERED_KEYS_MAX: usize = 3_000_000;

/// Writes the keys of an import in a format that a member reads, and keeps none of their values.
pub struct Import<'a> {
    upload: &'a mut dyn Write,
    /// Number of lines in the upload.
    lines: usize,
    buffer: Vec<u8>,
    /// The line of each key in its file, by a random hash of the key. At worst, a collision rejects a valid file once.
    first_lines: HashMap<u64, usize>,
    pub(crate) remembered_max: usize,
    /// The lowest and the highest key.
    ends: Option<(Vec<u8>, Vec<u8>)>,
    warnings: Vec<String>,
    invalid_files: u64,
}

impl<'a> Import<'a> {
    pub fn new(upload: &'a mut dyn Write) -> Self {
        Self {
            upload,
            lines: 0,
            buffer: Vec::new(),
            first_lines: HashMap::new(),
            remembered_max: REMEMBERED_KEYS_MAX,
            ends: None,
            warnings: Vec::new(),
            invalid_files: 0,
        }
    }

    /// Adds a key without a lease, from a source that cannot repeat one.
    ///
    /// # Errors
    /// Returns the error of the upload.
    pub fn add(&mut self, line: &FileLine) -> io::Result<()> {
        line.append_to(&mut self.buffer);
        self.write(line)
    }

    /// Adds a key that the request excludes, without its value. The member would otherwise take the exclusion for a typo.
    ///
    /// # Errors
    /// Returns the error of the upload.
    pub fn add_excluded(&mut self, key: Vec<u8>) -> io::Result<()> {
        let line = FileLine {
            key,
            value: Vec::new(),
            lease: 0,
        };
        line.append_to(&mut self.buffer);
        self.flush_line()
    }

    /// Returns `true` if it has no keys, apart from excluded ones.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.ends.is_none()
    }

    /// Returns the innermost folder that has all keys.
    #[must_use]
    pub fn folder(&self) -> &[u8] {
        let ends = self.ends.as_ref();
        ends.map_or(&[], |(first, last)| common_folder(first, last))
    }

    /// Returns what the user should see before the import: lines that may be misread or are left out, and files that do not parse.
    #[must_use]
    pub fn into_warnings(mut self) -> Vec<String> {
        if self.invalid_files > NAMED_FILES {
            let more = format::plural(
                self.invalid_files - NAMED_FILES,
                "more file is",
                "more files are",
            );
            self.warnings.push(format!("{more} not valid"));
        }
        self.warnings
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.warnings.insert(0, warning);
    }

    /// Adds the entry of a map, which starts in line `number`.
    pub(crate) fn add_entry(&mut self, number: usize, line: &FileLine) -> Result<(), FileError> {
        let failed = yaml::FAILED_EXPORT.trim().as_bytes();
        let rest = failed.strip_prefix(&line.key[..]);
        if rest.and_then(|rest| rest.strip_prefix(b": ")) == Some(&line.value[..]) {
            return Err(FileError::new(number, yaml::INCOMPLETE));
        }

        self.start_line(number, &line.key)?;
        let added = self.add(line);
        added.map_err(|error| FileError::new(number, error.to_string()))
    }

    /// Adds a key as the file has it in JSON, because the member also checks the other fields.
    pub(crate) fn add_json(
        &mut self,
        number: usize,
        line: &FileLine,
        json: &str,
    ) -> Result<(), FileError> {
        self.start_line(number, &line.key)?;
        self.buffer.extend_from_slice(json.trim().as_bytes());
        self.buffer.push(b'\n');

        let added = self.write(line);
        added.map_err(|error| FileError::new(number, error.to_string()))
    }

    fn start_line(&mut self, number: usize, key: &[u8]) -> Result<(), FileError> {
        self.remember(number, key)
            .map_err(|problem| FileError::new(number, problem))?;

        // With these blank lines, the member's errors name the lines of the user's file.
        let missing = (number - 1).saturating_sub(self.lines);
        self.lines += missing;
        for _ in 0..missing {
            let written = self.upload.write_all(b"\n");
            written.map_err(|error| FileError::new(number, error.to_string()))?;
        }
        Ok(())
    }

    fn remember(&mut self, number: usize, key: &[u8]) -> Result<(), String> {
        if key.is_empty() {
            return Err("a key is empty".to_owned());
        }

        if self.first_lines.len() < self.remembered_max {
            let hash = self.first_lines.hasher().hash_one(key);
            return match self.first_lines.insert(hash, number) {
                None => Ok(()),
                Some(first) => Err(format!(
                    "{} is repeated from line {first}; remove one",
                    escaped(key)
                )),
            };
        }

        match &self.ends {
            Some((_, last)) if key <= &last[..] => Err(format!(
                "a file with more than {} keys must be sorted by key; sort it, or split it",
                format::count(self.remembered_max as u64)
            )),
            _ => Ok(()),
        }
    }

    /// Writes the buffer, which has this key.
    fn write(&mut self, line: &FileLine) -> io::Result<()> {
        let key = &line.key;
        match &mut self.ends {
            None => self.ends = Some((key.clone(), key.clone())),
            Some((_, last)) if *key > *last => last.clone_from(key),
            Some((first, _)) if *key < *first => first.clone_from(key),
            Some(_) => {}
        }
        self.check_syntax(line);
        self.flush_line()
    }

    fn flush_line(&mut self) -> io::Result<()> {
        self.upload.write_all(&self.buffer)?;
        self.buffer.clear();
        self.lines += 1;
        Ok(())
    }

    fn check_syntax(&mut self, line: &FileLine) {
        if let Some(syntax) = Syntax::of_name(&line.key)
            && let Err(error) = syntax.check(&line.value)
        {
            self.invalid_files += 1;
            if self.invalid_files <= NAMED_FILES {
                let (key, syntax) = (escaped(&line.key), syntax.name());
                self.warnings
                    .push(format!("{key} is not valid {syntax}: {error}"));
            }
        }
    }
}
