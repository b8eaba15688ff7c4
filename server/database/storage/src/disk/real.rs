//! [`Disk`] implementation for a file system directory.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_host::durable;
use rustix::fs::{IFlags, OFlags};
use rustix::io::Errno;

use super::{Disk, DiskFile, OpenMode, SyncMethod};
use crate::aligned_buffer::{AlignedBuffer, BLOCK};

/// Mode of all files: accessible only to their owner.
const FILE_MODE: u32 = 0o600;

/// `f_type` of Btrfs in statfs(2).
const BTRFS_SUPER_MAGIC: rustix::fs::FsWord = 0x9123_683e;

/// The flags of `chattr +c` and `chattr +m`, which a file inherits from its directory. rustix 1.1 lacks `FS_NOCOMP_FL`.
const COMPRESSION_FLAGS: IFlags = IFlags::COMPRESSED.union(IFlags::from_bits_retain(0x400));

/// Set once Btrfs has refused to exempt a file from copy-on-write, as it does on a zoned disk.
static IS_EXEMPTION_REFUSED: AtomicBool = AtomicBool::new(false);

/// rustix 1.1 defines `OFlags::DSYNC` as `O_SYNC`, which also commits the file system's journal with every write.
const DSYNC: OFlags = OFlags::from_bits_retain(libc::O_DSYNC.cast_unsigned());

/// File system directory. Does not follow symbolic links inside it, because a planted link could redirect writes.
#[derive(Debug)]
pub struct RealDisk {
    dir: PathBuf,
    direct: bool,
}

#[derive(Debug)]
struct RealFile(File);

/// Returns `true` if a file or a directory is on Btrfs.
#[must_use]
pub fn is_btrfs(file: &File) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|found| found.f_type == BTRFS_SUPER_MAGIC)
}

fn exempt_from_copy_on_write(file: &File) -> Result<(), Errno> {
    // Btrfs rejects that while the file has a flag for compression, even if the same call clears it.
    let flags = rustix::fs::ioctl_getflags(file)?.difference(COMPRESSION_FLAGS);
    rustix::fs::ioctl_setflags(file, flags)?;
    rustix::fs::ioctl_setflags(file, flags.union(IFlags::NOCOW))
}

impl RealDisk {
    /// Creates a handle to `dir`, which must exist.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            direct: true,
        }
    }

    /// Disables `O_DIRECT` and `O_DSYNC` for log files: each append is then a buffered write followed by `fdatasync`.
    #[must_use]
    pub fn with_fdatasync(mut self) -> Self {
        self.direct = false;
        self
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn open_with(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let flags = (flags | OFlags::NOFOLLOW).bits().cast_signed();
        OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(flags)
            .open(self.path(name))
    }

    /// Opens with `O_DIRECT` and reads one block, because some file systems accept the flag but reject the first
    /// transfer.
    fn open_direct(&self, name: &str) -> io::Result<File> {
        let file = self.open_with(name, OFlags::DIRECT | DSYNC)?;
        let mut probe = AlignedBuffer::new();
        probe.resize(BLOCK);
        file.read_exact_at(probe.as_mut_slice(), 0)?;
        Ok(file)
    }
}

impl Disk for RealDisk {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).mode(FILE_MODE);
        options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        options.create_new(mode == OpenMode::New);
        let file = RealFile(options.open(self.path(name))?);

        // A full disk could otherwise reject a write into space that the file has. Only an empty file takes the flag.
        if mode == OpenMode::New && file.is_copy_on_write() {
            match exempt_from_copy_on_write(&file.0) {
                Err(Errno::PERM) => IS_EXEMPTION_REFUSED.store(true, Ordering::Relaxed),
                exempted => exempted?,
            }
        }
        Ok(Arc::new(file))
    }

    fn open_log(&self, name: &str) -> io::Result<(Arc<dyn DiskFile>, SyncMethod)> {
        let buffered = self.open_with(name, OFlags::empty())?;

        if self.direct {
            // With both flags, Btrfs writes twice as much metadata for each append.
            if !is_btrfs(&buffered)
                && let Ok(file) = self.open_direct(name)
            {
                return Ok((Arc::new(RealFile(file)), SyncMethod::DirectDsync));
            }
            if let Ok(file) = self.open_with(name, DSYNC) {
                return Ok((Arc::new(RealFile(file)), SyncMethod::Dsync));
            }
        }

        Ok((Arc::new(RealFile(buffered)), SyncMethod::Fdatasync))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.dir)?
            .map(|entry| entry.map(|e| e.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        match fs::symlink_metadata(self.path(name)) {
            Ok(_) => Ok(true),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(e) => Err(e),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        durable::sync_dir(&self.dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buf, offset)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn differs_from(&self, path: &Path) -> bool {
        let (Ok(open), Ok(named)) = (self.0.metadata(), fs::metadata(path)) else {
            return false;
        };
        (open.dev(), open.ino()) != (named.dev(), named.ino())
    }

    fn is_copy_on_write(&self) -> bool {
        let is_copied = |flags: IFlags| !flags.contains(IFlags::NOCOW);
        !IS_EXEMPTION_REFUSED.load(Ordering::Relaxed)
            && is_btrfs(&self.0)
            && rustix::fs::ioctl_getflags(&self.0).is_ok_and(is_copied)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd as _;

    use super::*;

    #[test]
    fn log_files_sync_data_but_not_metadata() {
        let disk = RealDisk::new(std::env::temp_dir());
        let name = format!("kvorum-dsync-{}", std::process::id());
        disk.open(&name, OpenMode::New).expect("create");
        let file = disk.open_with(&name, DSYNC).expect("open");
        disk.remove(&name).expect("remove");

        let info =
            fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).expect("read");
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:"));
        let flags = i32::from_str_radix(flags.expect("has flags").trim(), 8).expect("octal");
        assert_eq!(flags & libc::O_SYNC, libc::O_DSYNC);
    }
}
