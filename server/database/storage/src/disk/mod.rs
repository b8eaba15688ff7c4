//! Storage abstraction: a flat directory of files.
//!
//! The log and the state store access the disk only through [`Disk`] and [`DiskFile`]. [`RealDisk`] is a file system
//! directory; [`MemDisk`] is a simulated in-memory disk that loses unsynced writes in a crash.

mod mem;
mod real;

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

pub use mem::{FlippedBit, MemDisk};
pub use real::RealDisk;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Open a file that must exist.
    Existing,
    /// Create a file that must not exist.
    New,
}

/// How log writes become durable. The fastest method that the file system supports is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMethod {
    /// `O_DIRECT|O_DSYNC`: bypasses the page cache, durable when the write returns.
    DirectDsync,
    /// `O_DSYNC`: durable when the write returns.
    Dsync,
    /// Buffered write followed by `fdatasync`.
    Fdatasync,
}

impl SyncMethod {
    /// Returns `true` if a write is durable when it returns.
    #[must_use]
    pub const fn durable_on_return(self) -> bool {
        !matches!(self, Self::Fdatasync)
    }

    /// Returns the name for logs and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::DirectDsync => "O_DIRECT|O_DSYNC",
            Self::Dsync => "O_DSYNC",
            Self::Fdatasync => "fdatasync",
        }
    }
}

/// Directory of files, without subdirectories. Creations, renames and removals are durable after `sync_dir`.
pub trait Disk: Send + Sync + Debug {
    /// Opens a file for reading and writing.
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens an existing file for log writes. Offsets, lengths and buffers of all writes must be multiples of 4096.
    fn open_log(&self, name: &str) -> io::Result<(Arc<dyn DiskFile>, SyncMethod)>;

    /// Returns the names of all files, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Returns `true` if the file exists.
    fn exists(&self, name: &str) -> io::Result<bool>;

    /// Renames a file and replaces any existing file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;

    /// Returns the path of a file, for messages.
    fn path(&self, name: &str) -> PathBuf;
}

/// Open file. Each call specifies its offset, so a file can be shared between threads.
pub trait DiskFile: Send + Sync + Debug {
    /// Fills `buf` with the bytes at `offset`.
    ///
    /// Returns `UnexpectedEof` if the file ends before `buf` is full.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()>;

    /// Writes all of `data` at `offset`.
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Truncates the file or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Returns the length of the file in bytes.
    fn len(&self) -> io::Result<u64>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Makes all completed writes durable. After a failed sync, the state of these writes is undefined.
    fn sync(&self) -> io::Result<()>;
}
