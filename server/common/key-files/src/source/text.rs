//! The text of a file, read in pieces.

use std::io::{BufRead, Read as _};

use crate::line::key_of_entry;
use crate::yaml::{self, INCOMPLETE};
use crate::{FileError, NOT_TEXT};

/// Number of bytes that are read at a time. The first piece tells the format.
const PIECE_BYTES: usize = 64 << 10;
/// Size limit of a key with its value, as the file has them. Any value of 10 MiB fits, however it is escaped.
pub(super) const ENTRY_BYTES_MAX: usize = 32 << 20;
/// Number of keys with a lease whose names are kept.
const NAMED_KEYS: usize = 100;

pub(super) const ENTRY_TOO_LARGE: &str = "a key with its value is longer than 32 MiB";

/// The keys that an export has turned into comments, because they had a lease.
#[derive(Default)]
pub(super) struct LeasedKeys {
    pub(super) first: Vec<Vec<u8>>,
    pub(super) count: u64,
}

/// Checks that a file is UTF-8, and no incomplete export. Holds only the part that was read, but not consumed.
pub(super) struct Text<'a> {
    source: &'a mut dyn BufRead,
    buffer: String,
    consumed_bytes: usize,
    /// Number of the line in which the rest starts.
    pub(super) line: usize,
    /// Number of the line that was read last, or 0.
    last_line: usize,
    is_in_line: bool,
    has_ended: bool,
    /// Number of exports that have begun, but not ended.
    open_exports: i64,
    pub(super) leased: LeasedKeys,
}

impl<'a> Text<'a> {
    /// Reads the first piece, and skips a byte order mark.
    pub(super) fn new(source: &'a mut dyn BufRead) -> Result<Self, FileError> {
        let mut text = Self {
            source,
            buffer: String::new(),
            consumed_bytes: 0,
            line: 1,
            last_line: 0,
            is_in_line: false,
            has_ended: false,
            open_exports: 0,
            leased: LeasedKeys::default(),
        };
        text.read_more()?;
        Ok(text)
    }

    pub(super) fn rest(&self) -> &str {
        &self.buffer[self.consumed_bytes..]
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        let consumed = &self.rest().as_bytes()[..bytes];
        self.line += memchr::memchr_iter(b'\n', consumed).count();
        self.consumed_bytes += bytes;
    }

    /// Returns an error for the line in which the rest starts.
    pub(super) fn error(&self, problem: impl Into<String>) -> FileError {
        FileError::new(self.line, problem)
    }

    /// Reads until the rest has a whole line. Returns its length with the line break, which is 0 at the end of the file.
    pub(super) fn line_bytes(&mut self) -> Result<usize, FileError> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', self.rest().as_bytes()) {
                return Ok(end + 1);
            }
            if !self.read_more()? {
                return Ok(self.rest().len());
            }
        }
    }

    /// Returns the first byte of the rest that is not a space or a tab, without consuming anything.
    pub(super) fn first_of_line(&mut self) -> Result<Option<u8>, FileError> {
        loop {
            let first = self
                .rest()
                .bytes()
                .find(|byte| !matches!(byte, b' ' | b'\t'));
            if first.is_some() || !self.read_more()? {
                return Ok(first);
            }
        }
    }

    /// Extends the rest, and returns `false` at the end of the file. It doubles the rest, so that a caller can parse that
    /// again after each call.
    pub(super) fn read_more(&mut self) -> Result<bool, FileError> {
        self.buffer.drain(..self.consumed_bytes);
        self.consumed_bytes = 0;

        let start_bytes = self.buffer.len();
        if start_bytes > ENTRY_BYTES_MAX {
            return Err(self.error(ENTRY_TOO_LARGE));
        }

        let wanted_bytes =
            (2 * start_bytes).clamp(start_bytes + PIECE_BYTES, ENTRY_BYTES_MAX + PIECE_BYTES);
        let mut part = Vec::new();
        while self.buffer.len() < wanted_bytes && !self.has_ended {
            if self.read_part(&mut part)? {
                self.append(&part)?;
            } else {
                self.has_ended = true;
                self.check_end()?;
            }
        }
        Ok(self.buffer.len() > start_bytes)
    }

    /// Reads up to the end of the line, or whole characters of a long one. Returns `false` at the end of the file.
    fn read_part(&mut self, part: &mut Vec<u8>) -> Result<bool, FileError> {
        part.clear();
        let mut read = |bytes: usize, part: &mut Vec<u8>| {
            let read = (&mut *self.source)
                .take(bytes as u64)
                .read_until(b'\n', part);
            read.map_err(|error| FileError::new(self.last_line.max(1), error.to_string()))
        };

        if read(PIECE_BYTES, part)? == PIECE_BYTES {
            let is_split =
                |part: &[u8]| str::from_utf8(part).is_err_and(|error| error.error_len().is_none());
            while is_split(part) && read(1, part)? == 1 {}
        }
        Ok(!part.is_empty())
    }

    fn append(&mut self, part: &[u8]) -> Result<(), FileError> {
        let starts_file = self.last_line == 0;
        let starts_line = !self.is_in_line;
        self.last_line += usize::from(starts_line);
        self.is_in_line = !part.ends_with(b"\n");

        // The YAML parser would take a zero byte for the end.
        let text = str::from_utf8(part)
            .ok()
            .filter(|_| memchr::memchr(0, part).is_none());
        let mut text = text.ok_or_else(|| FileError::new(self.last_line, NOT_TEXT))?;
        if starts_file {
            text = text.strip_prefix('\u{feff}').unwrap_or(text);
        }

        if starts_line && text.starts_with(['#', 'I']) {
            self.note_mark(text.trim_end_matches(['\r', '\n']))?;
        }
        self.buffer.push_str(text);
        Ok(())
    }

    /// Recognizes the lines that an export writes besides its keys.
    fn note_mark(&mut self, line: &str) -> Result<(), FileError> {
        if line == yaml::FAILED_EXPORT.trim() {
            return Err(FileError::new(self.last_line, INCOMPLETE));
        }
        self.open_exports += i64::from(line == yaml::START.trim());
        self.open_exports -= i64::from(line == yaml::END.trim());

        if let Some(entry) = line.strip_prefix(yaml::LEASED) {
            self.leased.count += 1;
            if self.leased.first.len() < NAMED_KEYS {
                self.leased.first.extend(key_of_entry(entry));
            }
        }
        Ok(())
    }

    fn check_end(&self) -> Result<(), FileError> {
        if self.open_exports <= 0 {
            return Ok(());
        }

        let problem =
            format!("{INCOMPLETE}. If you removed its end on purpose, remove its first line too");
        Err(FileError::new(self.last_line, problem))
    }
}
