//! Authenticates and decrypts the files of an excerpt, as they arrive from the member that can read the backup target.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use bytes::Bytes;

use super::ExcerptError;
use crate::backup_target::spool::check_free_space;
use crate::format::{ChangeLog, DecryptionKeys, Digest, Entry, decode_snapshot, decrypt};
use crate::offline::temp_file;

/// Bytes written between two checks of the free disk space.
const SPACE_CHECK_BYTES: u64 = 16 << 20;

/// Contents of a list of files.
pub trait FileSource: Send {
    /// Returns the next part of the current file, or `None` at its end. The call after that starts the next file.
    fn next_part(&mut self) -> io::Result<Option<Bytes>>;

    /// Returns `true` if the result is no longer needed.
    fn is_canceled(&self) -> bool;
}

/// Decrypts the next file, a snapshot, into a temporary file in `dir`.
pub(super) fn download_snapshot(
    dir: &Path,
    entry: Entry,
    keys: &DecryptionKeys,
    source: &mut dyn FileSource,
) -> Result<File, ExcerptError> {
    let mut output = TempWriter::new(dir)?;
    let mut input = FileReader::new(source);
    let file = entry.content().to_string();

    let decrypted = decode_snapshot(&mut input, keys, &mut output)?;
    let digest = input.finish()?;
    decrypted.map_err(|cause| ExcerptError::Encryption {
        file: file.clone(),
        cause,
    })?;
    if digest != entry.digest {
        return Err(ExcerptError::Altered(file));
    }
    Ok(output.finish()?)
}

/// Decodes the next file, a change log.
pub(super) fn read_changes(
    entry: Entry,
    keys: &DecryptionKeys,
    source: &mut dyn FileSource,
) -> Result<ChangeLog, ExcerptError> {
    let mut content = Vec::new();
    while let Some(part) = source.next_part()? {
        content.extend_from_slice(&part);
    }
    if Digest::of(&content) != entry.digest {
        return Err(ExcerptError::Altered(entry.to_string()));
    }

    let content = decrypt(&content, keys).map_err(|cause| ExcerptError::Encryption {
        file: entry.to_string(),
        cause,
    })?;
    ChangeLog::decode(vec![content], (entry.revision, entry.end.revision)).map_err(|cause| {
        ExcerptError::Changes {
            file: entry.to_string(),
            cause,
        }
    })
}

fn unlinked_file(dir: &Path) -> io::Result<File> {
    let path = temp_file(dir);
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(0o600);

    let file = options.open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}

/// Unlinked file that stops growing before it uses the disk space reserved for the member.
pub(super) struct TempWriter<'a> {
    dir: &'a Path,
    file: BufWriter<File>,
    pub(super) written: u64,
    next_check: u64,
}

impl<'a> TempWriter<'a> {
    pub(super) fn new(dir: &'a Path) -> io::Result<Self> {
        Ok(Self {
            dir,
            file: BufWriter::new(unlinked_file(dir)?),
            written: 0,
            next_check: 0,
        })
    }

    pub(super) fn finish(self) -> io::Result<File> {
        Ok(self.file.into_inner()?)
    }
}

impl io::Write for TempWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.written >= self.next_check {
            check_free_space(self.dir, SPACE_CHECK_BYTES)?;
            self.next_check = self.written + SPACE_CHECK_BYTES;
        }

        let length = self.file.write(bytes)?;
        self.written += length as u64;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Reader of the current file of a source.
struct FileReader<'a> {
    source: &'a mut dyn FileSource,
    part: Bytes,
    is_finished: bool,
    digest: Digest,
    /// Kept for [`Self::finish`], because decryption would report a failed download as corruption.
    error: Option<io::Error>,
}

impl<'a> FileReader<'a> {
    fn new(source: &'a mut dyn FileSource) -> Self {
        Self {
            source,
            part: Bytes::new(),
            is_finished: false,
            digest: Digest::new(),
            error: None,
        }
    }

    /// Moves past the end of the file if all of it was read, and returns its digest or the error that ended it early.
    fn finish(mut self) -> io::Result<u128> {
        self.fill();
        self.error.map_or(Ok(self.digest.finish()), Err)
    }

    fn fill(&mut self) {
        while self.part.is_empty() && !self.is_finished {
            match self.source.next_part() {
                Ok(Some(part)) => {
                    self.digest.update(&part);
                    self.part = part;
                }
                ended => {
                    self.is_finished = true;
                    self.error = ended.err();
                }
            }
        }
    }
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill();
        let length = buffer.len().min(self.part.len());
        buffer[..length].copy_from_slice(&self.part.split_to(length));
        Ok(length)
    }
}
