//! Reads the file of an import. A wrong file may be larger than the memory of a member's host, so its start is checked first.

use std::io::{self, BufRead as _, BufReader, Read};
use std::path::Path;

use anyhow::{Result, ensure};
use kvorum_key_files::Import;
use kvorum_pki::{safe_path, text_file};
use rustix::fs::OFlags;

use super::directory;

/// Number of leading bytes by which a wrong file is rejected.
const START_BYTES: u64 = 64 << 10;
/// The longest line that a member reads is the output of etcdctl, which has this limit. Any value fits, however it is escaped.
const LINE_BYTES_MAX: u64 = 32 << 20;

/// Reads a file, or standard input for `-`.
pub(super) fn read(path: &Path) -> Result<Import> {
    if path.as_os_str() == "-" {
        return read_from(io::stdin());
    }

    if !is_descriptor(path) {
        directory::reject_links(path)?;
    }
    read_from(safe_path::open(path, OFlags::RDONLY)?)
}

/// Returns `true` for the links with which a shell passes an open file, as in `<(command)`.
fn is_descriptor(path: &Path) -> bool {
    let is_in = |dir: &str| path.parent() == Some(Path::new(dir));
    path == Path::new("/dev/stdin") || is_in("/dev/fd") || is_in("/proc/self/fd")
}

fn read_from(mut source: impl Read) -> Result<Import> {
    let mut start = Vec::new();
    source.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    let bytes = if start.len() as u64 == START_BYTES {
        Import::check_start(&text_file::decode(&start).0)?;
        read_lines(start.as_slice().chain(source))?
    } else {
        start
    };

    Ok(match text_file::decode(&bytes) {
        (text, false) => Import::read(text.as_bytes())?,
        // This names the line with the invalid bytes.
        (_, true) => Import::read(&bytes)?,
    })
}

fn read_lines(source: impl Read) -> Result<Vec<u8>> {
    let mut source = BufReader::new(source);
    let mut bytes = Vec::new();
    for number in 1_u64.. {
        let mut line = source.by_ref().take(LINE_BYTES_MAX + 1);
        let length = line.read_until(b'\n', &mut bytes)?;
        if length == 0 {
            break;
        }

        ensure!(
            length as u64 <= LINE_BYTES_MAX,
            "line {number} is longer than {} MiB; convert the output of etcdctl to lines with `jq -c '.kvs[]'`, and other JSON \
             with `jq .`",
            LINE_BYTES_MAX >> 20
        );
    }
    Ok(bytes)
}
