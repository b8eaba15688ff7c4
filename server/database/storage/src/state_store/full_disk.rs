//! Keeps the state store usable when another process fills the disk.
//!
//! redb rejects all reads and writes after one failed write, so it must not see the error. It holds locks that readers
//! need while it writes, so the write must not block either. A write that finds no space is therefore kept in memory,
//! where reads see it, and the next sync waits until all deferred writes are in the file. This is safe, as redb assumes
//! nothing about writes before a sync.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use crate::disk::DiskFile;
use crate::error::is_out_of_space;

/// Waits briefly for free disk space. Returns `false` to give up, which fails the write.
#[derive(Clone)]
pub struct FullDiskWait(pub Arc<dyn Fn() -> bool + Send + Sync>);

impl std::fmt::Debug for FullDiskWait {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FullDiskWait")
    }
}

/// File that survives a full disk once it has a [`FullDiskWait`].
#[derive(Debug)]
pub(super) struct DeferringFile {
    file: Arc<dyn DiskFile>,
    pub(super) wait: OnceLock<FullDiskWait>,
    /// Offset and content of the writes that are not in the file yet, in order.
    deferred: RwLock<VecDeque<(u64, Vec<u8>)>>,
}

impl DeferringFile {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self {
            file,
            wait: OnceLock::new(),
            deferred: RwLock::default(),
        }
    }

    /// Retries an operation while the disk is full.
    fn retry(&self, operation: impl Fn() -> io::Result<()>) -> io::Result<()> {
        loop {
            match operation() {
                Err(e) if is_out_of_space(&e) && self.wait.get().is_some_and(|wait| wait.0()) => {}
                result => return result,
            }
        }
    }

    fn write_deferred(&self) -> io::Result<()> {
        let mut deferred = self
            .deferred
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        while let Some((offset, data)) = deferred.front() {
            self.file.write_at(*offset, data)?;
            deferred.pop_front();
        }
        Ok(())
    }
}

impl DiskFile for DeferringFile {
    fn differs_from(&self, path: &Path) -> bool {
        self.file.differs_from(path)
    }

    fn is_copy_on_write(&self) -> bool {
        self.file.is_copy_on_write()
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let deferred = self.deferred.read().unwrap_or_else(PoisonError::into_inner);
        self.file.read_at(offset, buf)?;

        let end = offset + buf.len() as u64;
        for (at, data) in deferred.iter() {
            let from = offset.max(*at);
            let to = end.min(at + data.len() as u64);
            if from < to {
                let relative = |base: u64, position: u64| {
                    usize::try_from(position - base).expect("within a buffer")
                };
                buf[relative(offset, from)..relative(offset, to)]
                    .copy_from_slice(&data[relative(*at, from)..relative(*at, to)]);
            }
        }

        Ok(())
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        // A write must not overtake a deferred one to the same page.
        if self
            .deferred
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .is_empty()
        {
            match self.file.write_at(offset, data) {
                Err(e) if is_out_of_space(&e) && self.wait.get().is_some() => {}
                result => return result,
            }
        }

        let mut deferred = self
            .deferred
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        deferred.push_back((offset, data.to_vec()));
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        // Growing a sparse file takes no space, and redb blocks new readers meanwhile.
        if len < self.file.len()? {
            self.retry(|| self.write_deferred())?;
        }
        self.retry(|| self.file.set_len(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync(&self) -> io::Result<()> {
        self.retry(|| self.write_deferred())?;
        // Never retried: after a failed sync the kernel may have dropped the data.
        self.file.sync()
    }
}
