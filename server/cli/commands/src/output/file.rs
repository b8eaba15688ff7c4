//! Arguments that name a file to write.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use kvorum_ctl::check_output_file;

/// Returns a parser that rejects `-` and special files before the command does anything.
pub(crate) fn output_file_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| check_output_file(&path).map(|()| path))
}
