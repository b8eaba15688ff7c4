//! Fault injection for the simulated disk: power cuts, I/O errors, full disk, flipped bits.

use std::io;

use super::{Inode, MemDisk, SplitMix64, State, usize_of};

const EIO: i32 = 5;

/// Scheduled faults.
#[derive(Clone, Copy, Default)]
pub(super) struct FaultInjection {
    pub(super) power_cut_at: Option<u64>,
    pub(super) sync_error_at: Option<u64>,
    read_error_at: Option<u64>,
    write_error_at: Option<u64>,
    pub(super) full_at_write: Option<u64>,
    pub(super) capacity: Option<u64>,
}

/// Position of a flipped bit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlippedBit {
    pub name: String,
    /// Offset of the byte.
    pub offset: u64,
    /// Bit in the byte; 0 is the lowest.
    pub bit: u8,
}

impl MemDisk {
    /// Cuts the power at the `op`-th change from now on (0 is the next). That change may be partly applied, and all
    /// later calls fail.
    pub fn cut_power_at(&self, op: u64) {
        let mut state = self.state();
        state.faults.power_cut_at = Some(state.ops + op);
    }

    /// Makes the `n`-th sync from now on (0 is the next) fail with EIO. Its writes are lost but remain readable.
    pub fn fail_sync_at(&self, n: u64) {
        let mut state = self.state();
        state.faults.sync_error_at = Some(state.syncs + n);
    }

    /// Makes the `n`-th read from now on (0 is the next) fail with EIO. Later reads succeed.
    pub fn fail_read_at(&self, n: u64) {
        let mut state = self.state();
        state.faults.read_error_at = Some(state.reads + n);
    }

    /// Makes the `n`-th write from now on (0 is the next) fail with EIO and without effect. Later writes succeed.
    pub fn fail_write_at(&self, n: u64) {
        let mut state = self.state();
        state.faults.write_error_at = Some(state.writes + n);
    }

    /// Makes the `n`-th write from now on (0 is the next) and all later ones fail with ENOSPC, until `clear_faults`.
    pub fn fill_at_write(&self, n: u64) {
        let mut state = self.state();
        state.faults.full_at_write = Some(state.writes + n);
    }

    /// Limits the total size of all files. Writes beyond it fail with ENOSPC.
    pub fn set_capacity(&self, bytes: u64) {
        self.state().faults.capacity = Some(bytes);
    }

    /// Removes all scheduled faults. Flipped bits remain.
    pub fn clear_faults(&self) {
        self.state().faults = FaultInjection::default();
    }

    /// Returns the number of reads so far.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.state().reads
    }

    /// Flips one bit, both in the synced and in the readable content.
    ///
    /// # Errors
    /// Returns `NotFound` if the file does not exist, `InvalidInput` if it is shorter than `offset`.
    pub fn flip_bit(&self, name: &str, offset: u64, bit: u8) -> io::Result<()> {
        let mut state = self.state();
        let inode = state.find(name)?;
        let at = usize::try_from(offset).unwrap_or(usize::MAX);
        let file = &mut state.files[inode];
        let byte = file
            .current
            .get_mut(at)
            .ok_or(io::ErrorKind::InvalidInput)?;
        *byte ^= 1 << (bit & 7);
        if let Some(byte) = file.synced.get_mut(at) {
            *byte ^= 1 << (bit & 7);
        }

        Ok(())
    }

    /// Flips random bits of the synced content; each byte of each file has the same probability. The same seed and
    /// content give the same bits. Returns fewer than `count` only if nothing is synced.
    pub fn flip_random_bits(&self, seed: u64, count: usize) -> Vec<FlippedBit> {
        let mut rng = SplitMix64(seed);
        (0..count)
            .filter_map(|_| self.flip_random_bit(&mut rng))
            .collect()
    }

    fn flip_random_bit(&self, rng: &mut SplitMix64) -> Option<FlippedBit> {
        let mut state = self.state();
        let synced = |inode: usize| state.files[inode].synced.len() as u64;
        let total: u64 = state.names.values().map(|inode| synced(*inode)).sum();
        if total == 0 {
            return None;
        }

        let mut at = rng.below(total);
        let found = state.names.iter().find(|(_, inode)| {
            let len = synced(**inode);
            let contains_offset = at < len;
            if !contains_offset {
                at -= len;
            }
            contains_offset
        });
        let (name, inode) = found.map(|(name, inode)| (name.clone(), *inode))?;
        let bit = u8::try_from(rng.below(8)).unwrap_or(0);

        // After an unsynced truncation the current content may be shorter than the synced one.
        let Inode {
            current, synced, ..
        } = &mut state.files[inode];
        for bytes in [current, synced] {
            if let Some(byte) = bytes.get_mut(usize_of(at)) {
                *byte ^= 1 << bit;
            }
        }

        Some(FlippedBit {
            name,
            offset: at,
            bit,
        })
    }
}

impl State {
    /// Counts a read, and fails if it is scheduled to fail.
    pub(super) fn check_read(&mut self) -> io::Result<()> {
        self.reads += 1;
        fail_if(self.faults.read_error_at == Some(self.reads - 1))
    }

    /// Fails if the last counted write is scheduled to fail.
    pub(super) fn check_write(&self) -> io::Result<()> {
        fail_if(self.faults.write_error_at == Some(self.writes - 1))
    }
}

fn fail_if(condition: bool) -> io::Result<()> {
    if condition {
        Err(io::Error::from_raw_os_error(EIO))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::disk::{Disk as _, MemDisk, OpenMode};

    #[test]
    fn injected_error_affects_one_call() {
        let disk = MemDisk::new();
        let file = disk.open("f", OpenMode::New).expect("create");
        file.write_at(0, b"before").expect("write");
        disk.fail_write_at(1);
        file.write_at(0, b"B").expect("write before the fault");
        file.write_at(1, b"X").expect_err("EIO");
        file.write_at(5, b"E").expect("write after the fault");
        disk.fail_read_at(0);

        let mut bytes = [0; 6];
        let error = file.read_at(0, &mut bytes).expect_err("EIO");
        assert_eq!(error.raw_os_error(), Some(5));

        file.read_at(0, &mut bytes).expect("read");
        assert_eq!(&bytes, b"BeforE");
        assert_eq!(disk.reads(), 2);
    }

    #[test]
    fn random_bit_flips_are_deterministic() {
        let new_disk = || {
            let disk = MemDisk::new();
            for (name, len) in [("a", 100), ("b", 900)] {
                let file = disk.open(name, OpenMode::New).expect("create");
                file.write_at(0, &vec![0; len]).expect("write");
                file.sync().expect("sync");
                file.write_at(len as u64, &[0; 50]).expect("not synced");
            }
            disk
        };
        let one = new_disk();
        let two = new_disk();

        let flipped = one.flip_random_bits(7, 40);
        assert_eq!(flipped, two.flip_random_bits(7, 40));
        assert_eq!(one.dump(), two.dump());
        assert_ne!(one.flip_random_bits(8, 40), flipped);
        assert!(flipped.iter().any(|f| f.name == "a"));
        assert!(flipped.iter().filter(|f| f.name == "b").count() > 20);
        assert!(flipped.iter().all(|f| f.offset < 900));
        assert!(MemDisk::new().flip_random_bits(1, 5).is_empty());

        let ones = two.dump().into_iter().flat_map(|f| f.1);
        assert!(ones.map(u8::count_ones).sum::<u32>() > 30);
    }
}
