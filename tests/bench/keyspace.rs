//! Keys and values of a run: fixed sizes, seeded choice, incompressible values.

use bytes::Bytes;

/// Prefix of all benchmark keys.
pub(crate) const PREFIX: &[u8; 10] = b"bench/key/";
const KEY_BYTES: usize = 36;
const POOL_BYTES: usize = 1 << 16;

/// SplitMix64: short, seeded, and good enough to spread keys.
#[derive(Clone, Debug)]
pub(crate) struct SplitMix64(u64);

impl SplitMix64 {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns an independent generator, such as one for each client.
    pub(crate) fn split(&mut self) -> Self {
        Self(self.next())
    }

    /// Returns a number below `end`.
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(end)) >> 64) as u64
    }
}

/// Position of a key in the keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyNumber(pub(crate) u64);

impl KeyNumber {
    /// Returns the prefix followed by the number in 26 digits, so that keys sort numerically.
    pub(crate) fn key(self) -> [u8; KEY_BYTES] {
        let mut key = [b'0'; KEY_BYTES];
        let (prefix, digits) = key.split_at_mut(PREFIX.len());
        prefix.copy_from_slice(PREFIX);
        let mut rest = self.0;
        for digit in digits.iter_mut().rev() {
            if rest == 0 {
                break;
            }
            *digit = b'0' + (rest % 10) as u8;
            rest /= 10;
        }

        key
    }

    pub(crate) fn plus(self, count: u64) -> Self {
        Self(self.0 + count)
    }
}

/// Pool of random bytes from which values are taken.
#[derive(Clone)]
pub(crate) struct Values {
    pool: Bytes,
    value_bytes: usize,
}

impl Values {
    pub(crate) fn new(value_bytes: usize, random: &mut SplitMix64) -> Self {
        let words = (POOL_BYTES + value_bytes).div_ceil(8);
        let pool = (0..words)
            .flat_map(|_| random.next().to_be_bytes())
            .collect();
        Self { pool, value_bytes }
    }

    /// Returns a value from a random offset in the pool.
    pub(crate) fn pick(&self, random: &mut SplitMix64) -> Bytes {
        let at = random.below(POOL_BYTES as u64) as usize;
        self.pool.slice(at..at + self.value_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_numerically() {
        let keys: Vec<_> = [0, 9, 10, 99_999, 100_000, 1_000_000]
            .map(|n| KeyNumber(n).key())
            .into();
        assert!(keys.is_sorted_by(|a, b| a < b));
        assert_eq!(&keys[3][..], b"bench/key/00000000000000000000099999");
    }

    #[test]
    fn random_numbers_are_deterministic_and_bounded() {
        let mut a = SplitMix64::new(7);
        let mut b = SplitMix64::new(7);
        let values = Values::new(256, &mut SplitMix64::new(1));
        for _ in 0..10_000 {
            let number = a.below(1000);
            assert!(number < 1000);
            assert_eq!(number, b.below(1000));
            assert_eq!(values.pick(&mut a).len(), 256);
            b.below(POOL_BYTES as u64);
        }
    }
}
