//! Simulated in-memory disk. Tracks which writes were synced, loses the others in a crash, and injects errors.
//!
//! A crash image contains all synced bytes. Depending on the seed, it contains none, all or a prefix of the unsynced
//! writes, or any subset of their 512-byte sectors. Like a journaling file system, it keeps a prefix of the directory
//! changes since the last `sync_dir`. The same seed and history produce the same image.

mod faults;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Disk, DiskFile, OpenMode, SyncMethod};
use faults::FaultInjection;
pub use faults::FlippedBit;

/// Unit that a disk writes atomically in bytes.
const SECTOR: u64 = 512;

/// Simulated disk. Clones share the same content.
#[derive(Clone)]
pub struct MemDisk(Arc<Mutex<State>>);

struct MemFile {
    disk: MemDisk,
    inode: usize,
    /// True if writes are durable when they return.
    durable: bool,
}

#[derive(Default)]
struct State {
    files: Vec<Inode>,
    names: BTreeMap<String, usize>,
    synced_names: BTreeMap<String, usize>,
    name_changes: Vec<NameChange>,
    faults: FaultInjection,
    /// Number of mutating operations so far.
    ops: u64,
    reads: u64,
    writes: u64,
    syncs: u64,
    durable_log: bool,
}

#[derive(Default)]
struct Inode {
    current: Vec<u8>,
    synced: Vec<u8>,
    pending: Vec<Change>,
}

#[derive(Clone)]
enum Change {
    Write(u64, Vec<u8>),
    SetLen(u64),
}

#[derive(Clone)]
enum NameChange {
    Set(String, usize),
    Unset(String),
    /// Old name, new name, inode. Atomic: a crash image never has both names or neither.
    Rename(String, String, usize),
}

impl Default for MemDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemDisk")
    }
}

impl fmt::Debug for MemFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemFile({})", self.inode)
    }
}

impl MemDisk {
    /// Creates an empty disk whose log files need an explicit sync.
    #[must_use]
    pub fn new() -> Self {
        Self(Arc::default())
    }

    /// Makes writes to log files durable when they return, as with `O_DSYNC`.
    #[must_use]
    pub fn with_durable_log(self) -> Self {
        self.state().durable_log = true;
        self
    }

    /// Returns the number of mutating operations (writes, syncs, directory changes) so far.
    #[must_use]
    pub fn ops(&self) -> u64 {
        self.state().ops
    }

    /// Returns the number of file and directory syncs so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    /// Returns names and contents of all files, to compare two disks.
    #[must_use]
    pub fn dump(&self) -> Vec<(String, Vec<u8>)> {
        let state = self.state();
        state
            .names
            .iter()
            .map(|(name, i)| (name.clone(), state.files[*i].current.clone()))
            .collect()
    }

    /// Returns the disk as it would be after a power failure now.
    #[must_use]
    pub fn crash(&self, seed: u64) -> Self {
        let state = self.state();
        let mut rng = SplitMix64(seed);
        let files = state
            .files
            .iter()
            .map(|file| Inode::after_crash(file, &mut rng))
            .collect();

        let mut names = state.synced_names.clone();
        let kept = rng.below(state.name_changes.len() as u64 + 1);
        for change in state
            .name_changes
            .iter()
            .take(usize::try_from(kept).unwrap_or(0))
        {
            change.apply(&mut names);
        }

        let durable_log = state.durable_log;
        let synced_names = names.clone();
        Self(Arc::new(Mutex::new(State {
            files,
            names,
            synced_names,
            durable_log,
            ..State::default()
        })))
    }

    /// Returns the disk as it would be after a process kill: all completed writes are present.
    #[must_use]
    pub fn killed(&self) -> Self {
        let state = self.state();
        let files = state.files.iter().map(Inode::clone_all).collect();
        Self(Arc::new(Mutex::new(State {
            files,
            names: state.names.clone(),
            synced_names: state.synced_names.clone(),
            name_changes: state.name_changes.clone(),
            durable_log: state.durable_log,
            ..State::default()
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, inode: usize, durable: bool) -> Arc<dyn DiskFile> {
        Arc::new(MemFile {
            disk: self.clone(),
            inode,
            durable,
        })
    }
}

impl Inode {
    fn clone_all(&self) -> Self {
        Self {
            current: self.current.clone(),
            synced: self.synced.clone(),
            pending: self.pending.clone(),
        }
    }

    fn after_crash(&self, rng: &mut SplitMix64) -> Self {
        let mut image = self.synced.clone();
        let mode = rng.below(4);
        let cut = usize::try_from(rng.below(self.pending.len() as u64 + 1)).unwrap_or(0);
        for (at, change) in self.pending.iter().enumerate() {
            match mode {
                0 => break,
                1 => change.apply(&mut image),
                2 if at < cut => change.apply(&mut image),
                2 if at == cut => change.apply_torn(&mut image, rng),
                2 => break,
                _ => change.apply_torn(&mut image, rng),
            }
        }

        Self {
            current: image.clone(),
            synced: image,
            pending: Vec::new(),
        }
    }
}

impl Change {
    fn apply(&self, image: &mut Vec<u8>) {
        match self {
            Self::Write(offset, data) => write(image, *offset, data),
            Self::SetLen(len) => image.resize(usize::try_from(*len).unwrap_or(0), 0),
        }
    }

    fn apply_torn(&self, image: &mut Vec<u8>, rng: &mut SplitMix64) {
        let Self::Write(offset, data) = self else {
            if rng.below(2) == 0 {
                self.apply(image);
            }
            return;
        };

        let mut at = *offset;
        let end = offset + data.len() as u64;
        while at < end {
            let next = (at - at % SECTOR + SECTOR).min(end);
            if rng.below(2) == 0 {
                let range = usize_of(at - offset)..usize_of(next - offset);
                write(image, at, &data[range]);
            }
            at = next;
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Set(name, inode) => {
                names.insert(name.clone(), *inode);
            }
            Self::Unset(name) => {
                names.remove(name);
            }
            Self::Rename(from, to, inode) => {
                names.remove(from);
                names.insert(to.clone(), *inode);
            }
        }
    }
}

impl State {
    fn find(&self, name: &str) -> io::Result<usize> {
        self.names
            .get(name)
            .copied()
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Counts a change and checks for an injected power cut. The change during which power is lost may be partly
    /// applied.
    fn begin_change(&mut self) -> io::Result<PowerState> {
        let op = self.ops;
        self.ops += 1;
        match self.faults.power_cut_at {
            Some(cut) if op > cut => Err(io::Error::other("no power")),
            Some(cut) if op == cut => Ok(PowerState::Last),
            _ => Ok(PowerState::On),
        }
    }

    fn change_name(&mut self, change: NameChange) -> io::Result<()> {
        let power = self.begin_change()?;
        change.apply(&mut self.names);
        self.name_changes.push(change);
        power.to_result()
    }

    /// Counts a sync. Returns `true` if it is scheduled to fail.
    fn count_sync(&mut self) -> bool {
        self.syncs += 1;
        self.faults.sync_error_at == Some(self.syncs - 1)
    }

    fn check_space(&self, inode: usize, end: u64) -> io::Result<()> {
        let full = || Err(io::ErrorKind::StorageFull.into());
        if self.faults.full_at_write.is_some_and(|n| self.writes > n) {
            return full();
        }

        let used: u64 = self
            .names
            .values()
            .map(|i| self.files[*i].current.len() as u64)
            .sum();
        let grown = end.saturating_sub(self.files[inode].current.len() as u64);
        if grown > 0 && self.faults.capacity.is_some_and(|c| used + grown > c) {
            return full();
        }

        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PowerState {
    On,
    Last,
}

impl PowerState {
    fn to_result(self) -> io::Result<()> {
        if self == Self::On {
            Ok(())
        } else {
            Err(io::Error::other("power lost"))
        }
    }
}

impl Disk for MemDisk {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        let found = state.find(name);
        let inode = match (mode, found) {
            (OpenMode::Existing, found) => found?,
            (OpenMode::New, Ok(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
            (OpenMode::New, Err(_)) => {
                let inode = state.files.len();
                state.files.push(Inode::default());
                state.change_name(NameChange::Set(name.to_owned(), inode))?;
                inode
            }
        };
        Ok(self.file(inode, false))
    }

    fn open_log(&self, name: &str) -> io::Result<(Arc<dyn DiskFile>, SyncMethod)> {
        let state = self.state();
        let inode = state.find(name)?;
        let method = if state.durable_log {
            SyncMethod::Dsync
        } else {
            SyncMethod::Fdatasync
        };
        Ok((self.file(inode, state.durable_log), method))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().names.keys().cloned().collect())
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        Ok(self.state().names.contains_key(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        let inode = state.find(from)?;
        state.change_name(NameChange::Rename(from.to_owned(), to.to_owned(), inode))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.find(name)?;
        state.change_name(NameChange::Unset(name.to_owned()))
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.state();
        state.begin_change()?.to_result()?;
        if state.count_sync() {
            return Err(io::Error::from_raw_os_error(5));
        }
        state.synced_names = state.names.clone();
        state.name_changes.clear();
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("mem").join(name)
    }
}

impl DiskFile for MemFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let mut state = self.disk.state();
        state.check_read()?;
        let bytes = &state.files[self.inode].current;
        let range = usize_of(offset)..usize_of(offset).saturating_add(buf.len());
        buf.copy_from_slice(bytes.get(range).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut state = self.disk.state();
        let power = state.begin_change()?;
        state.writes += 1;
        state.check_write()?;
        state.check_space(self.inode, offset + data.len() as u64)?;

        let failed_sync = self.durable && state.count_sync();
        let file = &mut state.files[self.inode];
        write(&mut file.current, offset, data);
        if failed_sync {
            return Err(io::Error::from_raw_os_error(5));
        }

        if self.durable && power == PowerState::On {
            write(&mut file.synced, offset, data);
        } else {
            file.pending.push(Change::Write(offset, data.to_vec()));
        }

        power.to_result()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        let power = state.begin_change()?;
        state.check_space(self.inode, len)?;
        let file = &mut state.files[self.inode];
        file.current.resize(usize_of(len), 0);
        file.pending.push(Change::SetLen(len));
        power.to_result()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.state().files[self.inode].current.len() as u64)
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        state.begin_change()?.to_result()?;
        let failed = state.count_sync();
        let file = &mut state.files[self.inode];
        if failed {
            // As in Linux, pages become clean after a failed sync: they remain readable, but no later sync writes
            // them.
            file.pending.clear();
            return Err(io::Error::from_raw_os_error(5));
        }

        let mut synced = std::mem::take(&mut file.synced);
        for change in file.pending.drain(..) {
            change.apply(&mut synced);
        }

        file.synced = synced;
        Ok(())
    }
}

/// SplitMix64 pseudorandom generator.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }
}

fn write(bytes: &mut Vec<u8>, offset: u64, data: &[u8]) {
    let at = usize_of(offset);
    if bytes.len() < at + data.len() {
        bytes.resize(at + data.len(), 0);
    }
    bytes[at..at + data.len()].copy_from_slice(data);
}

/// Converts a file offset. Files in memory always fit a `usize`.
fn usize_of(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}
