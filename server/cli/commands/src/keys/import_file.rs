//! Reads the file of an import.

use std::io::{self, BufReader, Read};
use std::path::Path;

use anyhow::Result;
use kvorum_key_files::Import;
use kvorum_pki::safe_path;
use kvorum_pki::text_file::Decoder;
use rustix::fs::OFlags;

use super::directory;

const BUFFER_BYTES: usize = 64 << 10;

/// Adds the keys of a file, or of standard input for `-`.
pub(super) fn read(path: &Path, import: &mut Import<'_>) -> Result<()> {
    let source: Box<dyn Read> = if path.as_os_str() == "-" {
        Box::new(io::stdin())
    } else {
        if !is_descriptor(path) {
            directory::reject_links(path)?;
        }
        Box::new(safe_path::open(path, OFlags::RDONLY)?)
    };

    let mut text = BufReader::with_capacity(BUFFER_BYTES, Decoder::new(source));
    Ok(kvorum_key_files::read(&mut text, import)?)
}

/// Returns `true` for the links with which a shell passes an open file, as in `<(command)`.
fn is_descriptor(path: &Path) -> bool {
    let is_in = |dir: &str| path.parent() == Some(Path::new(dir));
    path == Path::new("/dev/stdin") || is_in("/dev/fd") || is_in("/proc/self/fd")
}
