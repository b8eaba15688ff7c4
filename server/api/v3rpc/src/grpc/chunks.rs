//! Turns the parts of a large response into chunks of similar size, one at a time.
//!
//! Small parts are joined only when their chunk is due, so that the copy stays in the CPU's cache until it is encrypted.

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};

/// Maximum size of a chunk. hyper buffers several per stream while the client does not read.
const CHUNK_BYTES: usize = 64 * 1024;

/// Unsent parts of a response.
pub(super) struct Chunks {
    parts: VecDeque<Bytes>,
    /// Bytes of the first part that have been taken.
    taken_bytes: usize,
}

impl Chunks {
    pub(super) fn new(first: Bytes, rest: Vec<Bytes>) -> Self {
        let mut parts = VecDeque::from(rest);
        parts.push_front(first);
        parts.retain(|part| !part.is_empty());

        Self {
            parts,
            taken_bytes: 0,
        }
    }

    /// Returns the size of the next chunk, 0 after the last one.
    pub(super) fn next_bytes(&self) -> usize {
        let mut sizes = self.parts.iter().map(Bytes::len);
        let first_bytes = sizes.next().unwrap_or(0);
        if first_bytes > CHUNK_BYTES {
            return CHUNK_BYTES.min(first_bytes - self.taken_bytes);
        }

        let mut bytes = first_bytes;
        while let Some(size) = sizes.next().filter(|size| bytes + size <= CHUNK_BYTES) {
            bytes += size;
        }
        bytes
    }

    /// Returns the next chunk, and the size of the parts that it has completed.
    pub(super) fn take(&mut self) -> (Bytes, usize) {
        let bytes = self.next_bytes();
        let Some(first) = self.parts.pop_front() else {
            return (Bytes::new(), 0);
        };
        if first.len() == bytes {
            return (first, bytes);
        }
        if first.len() > bytes {
            return self.take_piece(first, bytes);
        }

        let mut chunk = Vec::with_capacity(bytes);
        chunk.put(first);
        while chunk.len() < bytes
            && let Some(part) = self.parts.pop_front()
        {
            chunk.put(part);
        }
        (chunk.into(), bytes)
    }

    /// Returns a piece of a large part, whose memory is free only after the last one.
    fn take_piece(&mut self, part: Bytes, bytes: usize) -> (Bytes, usize) {
        let piece = part.slice(self.taken_bytes..self.taken_bytes + bytes);
        self.taken_bytes += bytes;
        if self.taken_bytes == part.len() {
            return (piece, std::mem::take(&mut self.taken_bytes));
        }

        self.parts.push_front(part);
        (piece, 0)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::{Rng, seeds};

    use super::*;

    #[test]
    fn chunks_have_the_bytes_of_all_parts_and_free_each_once() {
        const SIZES: [usize; 7] = [0, 3, 5000, 40_000, CHUNK_BYTES, CHUNK_BYTES + 1, 200_000];

        for seed in seeds(100) {
            let mut rng = Rng::with_seed(seed);
            let mut part = || {
                let mut part = vec![0; SIZES[rng.usize(..SIZES.len())]];
                rng.fill(&mut part);
                Bytes::from(part)
            };
            let parts: Vec<Bytes> = std::iter::repeat_with(&mut part).take(6).collect();

            let mut chunks = Chunks::new(parts[0].clone(), parts[1..].to_vec());
            let mut sent = Vec::new();
            let mut freed_bytes = 0;
            while let bytes @ 1.. = chunks.next_bytes() {
                let (chunk, freed) = chunks.take();
                assert!(chunk.len() == bytes && bytes <= CHUNK_BYTES, "seed {seed}");

                sent.extend_from_slice(&chunk);
                freed_bytes += freed;
                assert!(freed_bytes <= sent.len(), "seed {seed}");
            }

            assert!(sent == parts.concat(), "seed {seed}");
            assert_eq!(freed_bytes, sent.len(), "seed {seed}");
        }
    }

    #[test]
    fn joins_small_parts() {
        let part = Bytes::from(vec![7; 5000]);
        let mut chunks = Chunks::new(part.clone(), vec![part; 19]);
        assert_eq!(
            [chunks.take().0.len(), chunks.take().0.len()],
            [65_000, 35_000]
        );
    }
}
