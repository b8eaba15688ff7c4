//! Copy-on-write overlay: writes by redb stay in memory, and the file is never changed.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk::{Disk, DiskFile, OpenMode, SyncMethod};

const PAGE: u64 = 4096;

/// Disk with the files of another disk under copy-on-write overlays.
#[derive(Debug)]
pub(super) struct OverlayDisk(pub(super) Arc<dyn Disk>);

#[derive(Debug)]
struct Overlay {
    base: Arc<dyn DiskFile>,
    written: Mutex<OverlayPages>,
}

#[derive(Debug)]
struct OverlayPages {
    pages: BTreeMap<u64, Vec<u8>>,
    len: u64,
    /// Readable length of the underlying file. Truncation lowers it, so that old bytes do not reappear when the file
    /// grows again.
    base_len: u64,
}

fn read_only() -> io::Error {
    io::Error::from(io::ErrorKind::ReadOnlyFilesystem)
}

impl Disk for OverlayDisk {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode == OpenMode::New {
            return Err(read_only());
        }

        let base = self.0.open(name, mode)?;
        let len = base.len()?;
        let written = Mutex::new(OverlayPages {
            pages: BTreeMap::new(),
            len,
            base_len: len,
        });
        Ok(Arc::new(Overlay { base, written }))
    }

    fn open_log(&self, _: &str) -> io::Result<(Arc<dyn DiskFile>, SyncMethod)> {
        Err(read_only())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.0.exists(name)
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(read_only())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(read_only())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path(name)
    }
}

impl Overlay {
    fn written(&self) -> MutexGuard<'_, OverlayPages> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a page of the underlying file, with zeros after its end.
    fn base(&self, written: &OverlayPages, page: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; PAGE as usize];
        let start = page * PAGE;
        let len = written.base_len.saturating_sub(start).min(PAGE);
        let present = &mut bytes[..usize::try_from(len).unwrap_or(0)];
        if !present.is_empty() {
            self.base.read_at(start, present)?;
        }
        Ok(bytes)
    }
}

/// Returns the pages that a range covers: page number, offset in the page, offset in the range, length.
fn pages(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, usize, usize)> {
    let end = offset + len as u64;
    (offset / PAGE..end.div_ceil(PAGE)).map(move |page| {
        let from = offset.max(page * PAGE);
        let to = end.min((page + 1) * PAGE);
        let to_usize = |n: u64| usize::try_from(n).unwrap_or(0);
        (
            page,
            to_usize(from - page * PAGE),
            to_usize(from - offset),
            to_usize(to - from),
        )
    })
}

impl DiskFile for Overlay {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let written = self.written();
        if offset.saturating_add(buf.len() as u64) > written.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if written.pages.is_empty() && written.base_len == written.len {
            return self.base.read_at(offset, buf);
        }

        for (page, at, to, len) in pages(offset, buf.len()) {
            let target = &mut buf[to..to + len];
            match written.pages.get(&page) {
                Some(bytes) => target.copy_from_slice(&bytes[at..at + len]),
                None => target.copy_from_slice(&self.base(&written, page)?[at..at + len]),
            }
        }

        Ok(())
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut written = self.written();
        for (page, at, from, len) in pages(offset, data.len()) {
            if !written.pages.contains_key(&page) {
                let base = self.base(&written, page)?;
                written.pages.insert(page, base);
            }
            if let Some(bytes) = written.pages.get_mut(&page) {
                bytes[at..at + len].copy_from_slice(&data[from..from + len]);
            }
        }

        written.len = written.len.max(offset + data.len() as u64);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut written = self.written();
        written.base_len = written.base_len.min(len);
        written.pages.retain(|page, _| page * PAGE < len);
        if let Some(last) = written.pages.get_mut(&(len / PAGE)) {
            last[usize::try_from(len % PAGE).unwrap_or(0)..].fill(0);
        }
        written.len = len;
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.written().len)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_test_support::seeded_rng;

    use super::OverlayDisk;
    use crate::disk::{Disk as _, MemDisk, OpenMode};

    #[test]
    fn overlay_matches_model_and_leaves_file_unchanged() {
        let disk = MemDisk::new();
        let file = disk.open("f", OpenMode::New).expect("create");
        let content: Vec<u8> = (0..40_000_u32).map(|i| (i % 251) as u8).collect();
        file.write_at(0, &content).expect("write");

        let before = disk.dump();
        let overlay = OverlayDisk(Arc::new(disk.clone()));
        let overlay_file = overlay.open("f", OpenMode::Existing).expect("open");
        let mut model = content;
        let mut rng = seeded_rng();
        for round in 0..2000 {
            let len = rng.u64(..9000) as usize;
            let at = rng.u64(..model.len() as u64);
            match rng.u64(..5) {
                0 => {
                    let data = vec![round as u8; len];
                    overlay_file.write_at(at, &data).expect("write");
                    model.resize(model.len().max(at as usize + len), 0);
                    model[at as usize..at as usize + len].copy_from_slice(&data);
                }
                1 if round % 7 == 0 => {
                    let len = rng.u64(..60_000) + 1;
                    overlay_file.set_len(len).expect("cut");
                    model.resize(len as usize, 0);
                }
                _ => {
                    let len = len.min(model.len() - at as usize);
                    let mut bytes = vec![0; len];
                    overlay_file.read_at(at, &mut bytes).expect("read");
                    assert_eq!(bytes, model[at as usize..at as usize + len]);
                }
            }

            assert_eq!(overlay_file.len().expect("length"), model.len() as u64);
        }

        overlay_file
            .read_at(model.len() as u64, &mut [0])
            .expect_err("past the end");
        assert_eq!(disk.dump(), before);
    }
}
