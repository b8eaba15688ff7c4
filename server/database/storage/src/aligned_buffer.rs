//! Growable byte buffer that is aligned to the block size, as required by `O_DIRECT`.

/// Block size in bytes. All writes are aligned to it, as `O_DIRECT` requires on common disks.
pub(crate) const BLOCK: usize = 4096;

/// Maximum capacity in bytes that `clear` retains, so that one huge batch does not pin its memory.
const CAPACITY_KEPT_MAX: usize = 4 << 20;

/// Over-allocates by one block and starts its content at the first block boundary, which avoids unsafe code.
#[derive(Debug, Default)]
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
    len: usize,
}

impl AlignedBuffer {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.len]
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.len]
    }

    pub(crate) fn clear(&mut self) {
        self.len = 0;
        if self.memory.len() > CAPACITY_KEPT_MAX {
            *self = Self::new();
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        let old = self.len;
        self.reserve(old + bytes.len());
        self.len = old + bytes.len();
        self.as_mut_slice()[old..].copy_from_slice(bytes);
    }

    /// Sets the length. New bytes are zero.
    pub(crate) fn resize(&mut self, len: usize) {
        self.reserve(len);
        let old = self.len;
        self.len = len;
        if len > old {
            self.as_mut_slice()[old..].fill(0);
        }
    }

    fn reserve(&mut self, capacity: usize) {
        if self.start + capacity <= self.memory.len() {
            return;
        }

        let size = capacity.next_power_of_two().max(16 * BLOCK) + BLOCK;
        let mut memory = vec![0; size];

        // `align_offset` may fail in theory. The kernel then rejects the write, and the error is reported.
        let start = memory.as_ptr().align_offset(BLOCK).min(BLOCK);
        memory[start..start + self.len].copy_from_slice(self.as_slice());
        self.memory = memory;
        self.start = start;
    }
}
