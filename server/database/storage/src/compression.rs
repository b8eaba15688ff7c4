//! Compression of records and log frames: the original length as a little-endian u32, and then one LZ4 block.
//!
//! The format has no checksum of its own. Callers verify theirs first.

use lz4_flex::block;

const LEN_BYTES: usize = size_of::<u32>();

/// Keeps its buffer from one input to the next, because zeroing it takes longer than a pass over incompressible bytes.
#[derive(Debug, Default)]
pub(crate) struct Compressor(Vec<u8>);

impl Compressor {
    /// Returns the compressed form of `input`. It can be longer than `input`.
    ///
    /// # Panics
    /// If `input` has 4 GiB or more.
    pub(crate) fn compress(&mut self, input: &[u8]) -> &[u8] {
        let bytes_max = LEN_BYTES + block::get_maximum_output_size(input.len());
        if self.0.len() < bytes_max {
            self.0 = vec![0; bytes_max];
        }

        let len = u32::try_from(input.len()).expect("callers limit the size");
        self.0[..LEN_BYTES].copy_from_slice(&len.to_le_bytes());
        let written = block::compress_into(input, &mut self.0[LEN_BYTES..]);
        &self.0[..LEN_BYTES + written.expect("the buffer has the maximum size")]
    }
}

/// Returns the original length of compressed bytes; `None` if it is missing or above `bytes_max`.
pub(crate) fn original_len(compressed: &[u8], bytes_max: usize) -> Option<usize> {
    let len = u32::from_le_bytes(*compressed.first_chunk()?);
    usize::try_from(len).ok().filter(|len| *len <= bytes_max)
}

/// Returns the original bytes; `None` if the input is invalid, or if they would exceed `bytes_max`.
pub(crate) fn decompress(compressed: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let mut original = vec![0; original_len(compressed, bytes_max)?];
    let written = block::decompress_into(&compressed[LEN_BYTES..], &mut original).ok()?;
    (written == original.len()).then_some(original)
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::seeded_rng;

    use super::*;

    #[test]
    fn corrupt_input_never_panics_or_exceeds_the_limit() {
        let mut rng = seeded_rng();
        let original: Vec<u8> = (0..3000).map(|_| rng.u8(..3)).collect();
        let compressed = Compressor::default().compress(&original).to_vec();
        assert_eq!(decompress(&compressed, 3000), Some(original));
        assert_eq!(decompress(&compressed, 2999), None);

        for at in 0..compressed.len() {
            assert_eq!(decompress(&compressed[..at], 4000), None, "cut at {at}");

            let mut corrupt = compressed.clone();
            corrupt[at] = rng.u8(..);
            assert!(decompress(&corrupt, 4000).is_none_or(|bytes| bytes.len() <= 4000));
        }
    }
}
