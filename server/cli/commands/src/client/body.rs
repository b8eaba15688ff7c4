//! The body of a request, which can be sent repeatedly.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use kvorum_admin_api::format;
use kvorum_ctl::HttpBody;

/// Size from which the rest of a body goes to a temporary file. A container may have no place for one.
const MEMORY_BYTES_MAX: usize = 48 << 20;
const CHUNK_BYTES: usize = 256 << 10;

/// Bytes in memory, which may continue in a file without a name.
#[derive(Default)]
pub(crate) struct Body {
    start: Bytes,
    rest: Option<FilePart>,
}

impl From<Vec<u8>> for Body {
    fn from(bytes: Vec<u8>) -> Self {
        Self {
            start: bytes.into(),
            rest: None,
        }
    }
}

impl Body {
    pub(super) fn size(&self) -> u64 {
        self.start.len() as u64 + self.rest.as_ref().map_or(0, |rest| rest.end)
    }

    /// Returns a reader at its start.
    pub(crate) fn reader(&self) -> Box<dyn BufRead> {
        let start = self.start.clone().reader();
        match self.rest.clone() {
            None => Box::new(start),
            Some(rest) => Box::new(start.chain(BufReader::with_capacity(CHUNK_BYTES, rest))),
        }
    }

    pub(super) fn to_http(&self) -> HttpBody {
        let start = self.start.clone();
        let Some(mut rest) = self.rest.clone() else {
            return Full::new(start).map_err(io::Error::other).boxed();
        };

        let chunks = std::iter::from_fn(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            match rest
                .by_ref()
                .take(CHUNK_BYTES as u64)
                .read_to_end(&mut chunk)
            {
                Ok(0) => None,
                read => Some(read.map(|_| Bytes::from(chunk))),
            }
        });
        let frames = std::iter::once(Ok(start))
            .chain(chunks)
            .map(|chunk| chunk.map(Frame::data));
        StreamBody::new(stream::iter(frames)).boxed()
    }
}

/// Reads a file that others read too.
#[derive(Clone)]
struct FilePart {
    file: Arc<File>,
    position: u64,
    end: u64,
}

impl Read for FilePart {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.file.read_at(buffer, self.position)?;
        self.position += bytes as u64;
        Ok(bytes)
    }
}

/// Collects a body of any size.
pub(crate) struct BodyWriter {
    start: Vec<u8>,
    rest: Option<TemporaryFile>,
}

impl BodyWriter {
    pub(crate) fn new() -> Self {
        Self {
            // Only the pages that are written take memory. Growing would copy them.
            start: Vec::with_capacity(MEMORY_BYTES_MAX),
            rest: None,
        }
    }

    pub(crate) fn finish(self) -> io::Result<Body> {
        Ok(Body {
            start: self.start.into(),
            rest: self
                .rest
                .map(TemporaryFile::finish)
                .transpose()
                .map_err(failed)?,
        })
    }
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.rest {
            None if self.start.len() + bytes.len() <= MEMORY_BYTES_MAX => {
                self.start.extend_from_slice(bytes)
            }
            None => {
                let file = TemporaryFile::create().map_err(failed)?;
                self.rest.insert(file).append(bytes).map_err(failed)?;
            }
            Some(file) => file.append(bytes).map_err(failed)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct TemporaryFile {
    file: BufWriter<File>,
    bytes: u64,
    bytes_max: u64,
}

impl TemporaryFile {
    fn create() -> io::Result<Self> {
        let file = tempfile::tempfile()?;
        let space = rustix::fs::fstatvfs(&file)?;

        Ok(Self {
            file: BufWriter::with_capacity(CHUNK_BYTES, file),
            bytes: 0,
            // A member may use the same disk.
            bytes_max: space.f_bavail.saturating_mul(space.f_frsize) / 2,
        })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        if self.bytes > self.bytes_max {
            let limit = format::bytes(self.bytes_max);
            return Err(io::Error::other(format!(
                "it would take more than {limit}, which is half of the free space"
            )));
        }
        self.file.write_all(bytes)
    }

    fn finish(self) -> io::Result<FilePart> {
        Ok(FilePart {
            file: Arc::new(self.file.into_inner()?),
            position: 0,
            end: self.bytes,
        })
    }
}

fn failed(error: io::Error) -> io::Error {
    io::Error::other(format!(
        "failed to write a temporary file in {}: {error}\nSet TMPDIR to another directory, or split the keys.",
        std::env::temp_dir().display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_body_is_read_and_sent_whole() {
        let mut writer = BodyWriter::new();
        let mut written = Vec::new();
        for number in 0..49_u8 {
            let part = vec![number; (1 << 20) + 1];
            writer.write_all(&part).expect("it has space");
            written.extend_from_slice(&part);
        }

        let body = writer.finish().expect("it has space");
        assert!(body.start.len() <= MEMORY_BYTES_MAX);
        assert_eq!(body.size(), written.len() as u64);

        let mut read = Vec::new();
        body.reader()
            .read_to_end(&mut read)
            .expect("it is readable");
        assert!(read == written);
        let sent = body.to_http().collect().await.expect("it is readable");
        assert!(sent.to_bytes() == written);
    }
}
