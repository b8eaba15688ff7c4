//! Keys as files, for the server, the commands and the console. Nothing here opens a file.
//!
//! A member reads an import as a stream of [lines](line), so that its memory does not depend on the file. A client converts
//! the other formats first, also as a stream: [`read`] passes the keys of a file to an [`Import`]. [`yaml`] writes a file,
//! and [`syntax`] checks values that are files themselves.

mod import;
pub mod line;
mod source;
pub mod syntax;
#[cfg(test)]
mod tests;
pub mod yaml;

pub use import::Import;
pub use source::read;
pub use yaml::FAILED_EXPORT;

const NOT_TEXT: &str = "this is not text in UTF-8";

/// What is wrong with a file, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct FileError {
    /// Number of the line, starting at 1.
    pub line: usize,
    /// What is wrong there.
    pub problem: String,
}

impl FileError {
    fn new(line: usize, problem: impl Into<String>) -> Self {
        Self {
            line,
            problem: problem.into(),
        }
    }
}

impl From<saphyr_parser::ScanError> for FileError {
    fn from(error: saphyr_parser::ScanError) -> Self {
        Self::new(error.marker().line(), error.info())
    }
}

/// Returns `true` if a part of this relative path starts with a dot. Such entries, like `.git`, belong to the directory
/// and not to the folder of keys, in both directions.
#[must_use]
pub fn is_hidden(path: &[u8]) -> bool {
    path.split(|byte| *byte == b'/')
        .any(|name| name.starts_with(b"."))
}

/// Returns `true` if a value becomes an executable file. A key has no permissions, so its content decides.
#[must_use]
pub fn is_script(value: &[u8]) -> bool {
    value.starts_with(b"#!")
}

/// Returns a file as text, without a byte order mark.
fn text(file: &[u8]) -> Result<&str, FileError> {
    let valid_start = |_| file.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let valid = str::from_utf8(file).unwrap_or_else(valid_start);
    // The YAML parser would take a zero byte for the end.
    let valid = valid.split('\0').next().unwrap_or_default();
    if valid.len() < file.len() {
        return Err(FileError::new(valid.split('\n').count(), NOT_TEXT));
    }
    Ok(valid.strip_prefix('\u{feff}').unwrap_or(valid))
}
