//! Storage abstraction: a flat directory of files.
//!
//! The log and the state store access the disk only through [`Disk`] and [`DiskFile`]. [`RealDisk`] is a file system
//! directory; [`MemDisk`] is a simulated in-memory disk that loses unsynced writes in a crash.

mod mem;
mod real;

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use mem::{FlippedBit, MemDisk};
pub use real::{RealDisk, is_btrfs};

/// Whether [`Disk::open`] opens an existing file or creates a new one.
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
    ///
    /// # Errors
    /// Returns `NotFound` if `mode` is `Existing` and the file is missing, `AlreadyExists` if it is `New` and the file
    /// exists, or another error of the file system.
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens an existing file for log writes. Offsets, lengths and buffers of all writes must be multiples of 4096.
    ///
    /// # Errors
    /// Returns `NotFound` if the file is missing, or another error of the file system.
    fn open_log(&self, name: &str) -> io::Result<(Arc<dyn DiskFile>, SyncMethod)>;

    /// Returns the names of all files, in no particular order.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Returns `true` if the file exists.
    ///
    /// # Errors
    /// Returns an error if it is unknown whether the file exists, as when access to the directory is denied.
    fn exists(&self, name: &str) -> io::Result<bool>;

    /// Renames a file and replaces any existing file with the new name.
    ///
    /// # Errors
    /// Returns `NotFound` if `from` is missing, or an error if the directory cannot be written.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Returns `NotFound` if the file is missing, or an error if the directory cannot be written.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals durable.
    ///
    /// # Errors
    /// Returns the disk's error. It is then unknown which of those changes survive a power failure.
    fn sync_dir(&self) -> io::Result<()>;

    /// Returns the path of a file, for messages.
    fn path(&self, name: &str) -> PathBuf;
}

/// Open file. Each call specifies its offset, so a file can be shared between threads.
pub trait DiskFile: Send + Sync + Debug {
    /// Fills `buf` with the bytes at `offset`.
    ///
    /// # Errors
    /// Returns `UnexpectedEof` if the file ends before `buf` is full, or the disk's error.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()>;

    /// Writes all of `data` at `offset`.
    ///
    /// # Errors
    /// Returns the disk's error, such as `StorageFull`. A part of `data` may have been written.
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Truncates the file to `len` bytes, or extends it with zeros.
    ///
    /// # Errors
    /// Returns an error if the file system rejects the length or cannot be written.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Returns the length of the file in bytes.
    ///
    /// # Errors
    /// Returns an error if the file's metadata cannot be read.
    fn len(&self) -> io::Result<u64>;

    /// Returns `true` if the file has a length of 0.
    ///
    /// # Errors
    /// Returns the same errors as `len`.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Returns `true` if the file is known to be another one than the file that is now at `path`.
    fn differs_from(&self, _path: &Path) -> bool {
        false
    }

    /// Returns `true` if overwriting a block needs free space, and would not in a file that this [`Disk`] has created.
    fn is_copy_on_write(&self) -> bool {
        false
    }

    /// Makes all completed writes durable.
    ///
    /// # Errors
    /// Returns the disk's error. The state of those writes is then undefined, even if a later sync succeeds.
    fn sync(&self) -> io::Result<()>;
}
