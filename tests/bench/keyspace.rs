//! Keys and values of a run: fixed sizes, seeded choice, incompressible values.

use bytes::Bytes;
use kvorum_test_support::Rng;

/// Prefix of all benchmark keys.
pub(crate) const PREFIX: &[u8; 10] = b"bench/key/";
const KEY_BYTES: usize = 36;
const POOL_BYTES: usize = 1 << 16;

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
    pub(crate) fn new(value_bytes: usize, random: &mut Rng) -> Self {
        let words = (POOL_BYTES + value_bytes).div_ceil(8);
        let pool = (0..words)
            .flat_map(|_| random.u64(..).to_be_bytes())
            .collect();
        Self { pool, value_bytes }
    }

    /// Returns a value from a random offset in the pool.
    pub(crate) fn pick(&self, random: &mut Rng) -> Bytes {
        let at = random.u64(..POOL_BYTES as u64) as usize;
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
        let mut a = Rng::with_seed(7);
        let mut b = Rng::with_seed(7);
        let values = Values::new(256, &mut Rng::with_seed(1));
        for _ in 0..10_000 {
            let number = a.u64(..1000);
            assert!(number < 1000);
            assert_eq!(number, b.u64(..1000));
            assert_eq!(values.pick(&mut a).len(), 256);
            b.u64(..POOL_BYTES as u64);
        }
    }
}
