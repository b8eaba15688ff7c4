//! Replaces musl's `memcmp`, which compares one byte at a time, with one that compares eight.
//!
//! Every lookup in the key index compares keys with long common prefixes, so musl's version adds about 15% to the CPU
//! time of a put.

/// Compares two slices of equal length in lexicographic order. The sign of the result is that of `left - right`.
#[cfg(any(test, target_env = "musl"))]
#[inline]
fn compare(left: &[u8], right: &[u8]) -> i32 {
    let (left_words, left_rest) = left.as_chunks::<8>();
    let (right_words, right_rest) = right.as_chunks::<8>();

    for (left, right) in left_words.iter().zip(right_words) {
        // In big-endian order, the first byte that differs decides.
        let left = u64::from_be_bytes(*left);
        let right = u64::from_be_bytes(*right);
        if left != right {
            return if left < right { -1 } else { 1 };
        }
    }

    for (&left, &right) in left_rest.iter().zip(right_rest) {
        if left != right {
            return i32::from(left) - i32::from(right);
        }
    }

    0
}

#[cfg(target_env = "musl")]
#[expect(unsafe_code, reason = "implements functions of the C library")]
mod exports {
    use core::slice::from_raw_parts;

    /// # Safety
    /// Unless `length` is 0, both pointers must be valid for reads of `length` bytes.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn memcmp(left: *const u8, right: *const u8, length: usize) -> i32 {
        // C code may pass null pointers with length 0, which are invalid for a slice.
        if length == 0 {
            return 0;
        }

        // SAFETY: the caller guarantees that both ranges are readable.
        unsafe { super::compare(from_raw_parts(left, length), from_raw_parts(right, length)) }
    }
}

#[cfg(test)]
mod tests {
    use super::compare;

    #[test]
    fn first_differing_byte_decides() {
        for length in 0..=33 {
            let equal = [0x80; 33];
            assert_eq!(compare(&equal[..length], &equal[..length]), 0);

            for position in 0..length {
                // All later bytes compare the opposite way.
                let mut lower = [0xff; 33];
                lower[..position].fill(0x80);
                lower[position] = 0x7f;

                assert!(
                    compare(&lower[..length], &equal[..length]) < 0,
                    "{position} of {length}"
                );

                assert!(
                    compare(&equal[..length], &lower[..length]) > 0,
                    "{position} of {length}"
                );
            }
        }
    }
}
