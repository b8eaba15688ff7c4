//! Who made a change, and when.
//!
//! Each record has an encoded [`ChangeStamp`] beside its key-value pair, so the stamp lasts exactly as long as the
//! version. It has the user's name rather than a number, so that a row or a backup file needs no table to be understood.

use bytes::{Bytes, BytesMut};
pub use kvorum_proto::kvorumpb::{ChangeStamp, change_stamp::Cause};
use prost::Message as _;

/// Maximum length of an encoded stamp, in bytes.
pub const STAMP_BYTES_MAX: usize = u8::MAX as usize;
/// Length to which a user name is truncated, in bytes. A certificate's common name has at most 64 characters.
const USER_BYTES_MAX: usize = 128;
/// Size of the buffers that hold consecutive stamps, in bytes.
const ARENA_BYTES: usize = 4096;
/// Number of revisions that each round of the search by time reads.
const SAMPLES: i64 = 32;

/// Encodes a stamp into `arena` and returns the encoded bytes.
pub(super) fn encode(arena: &mut BytesMut, unix_ms: i64, user: &str, cause: Cause) -> Bytes {
    let stamp = ChangeStamp {
        unix_ms,
        user: user[..user.floor_char_boundary(USER_BYTES_MAX)].to_owned(),
        cause: cause.into(),
    };
    if arena.capacity() < stamp.encoded_len() {
        *arena = BytesMut::with_capacity(ARENA_BYTES);
    }

    stamp.encode_raw(arena);
    arena.split().freeze()
}

/// Decodes the stamp of a record. Returns `None` if there is none, as for data that was imported from etcd.
#[must_use]
pub fn decode(stamp: &[u8]) -> Option<ChangeStamp> {
    ChangeStamp::decode(stamp)
        .ok()
        .filter(|_| !stamp.is_empty())
}

/// Returns the time in an encoded stamp, in Unix milliseconds, if it has one.
#[must_use]
pub fn unix_ms(stamp: &[u8]) -> Option<i64> {
    Some(decode(stamp)?.unix_ms).filter(|unix_ms| *unix_ms > 0)
}

/// Estimates the last of the revisions `first..=last` that was written at or before `unix_ms`, or `first - 1` if all are
/// later. `time_of` returns the time of a revision; one without a time counts as earlier.
///
/// Times increase with the revision, except where a clock was wrong. A binary search that probed such a revision would
/// continue in the wrong half, so each round reads evenly spaced revisions and continues in the gap that contradicts
/// the fewest of them. That suffices to offer a compaction; a rollback needs [`TimeSearch`](super::time_search::TimeSearch).
///
/// # Errors
/// Returns the errors of `time_of`.
pub fn estimate_revision_at<E>(
    (first, last): (i64, i64),
    unix_ms: i64,
    mut time_of: impl FnMut(i64) -> Result<Option<i64>, E>,
) -> Result<i64, E> {
    let (mut earlier, mut later) = (first - 1, last + 1);

    while later - earlier > 1 {
        let step = ((later - earlier) / SAMPLES).max(1);
        let (mut best, mut best_score, mut score) = (earlier, 0, 0);

        let mut revision = earlier + step;
        while revision < later {
            let is_earlier = time_of(revision)?.is_none_or(|time| time <= unix_ms);
            score += if is_earlier { 1 } else { -1 };
            if score > best_score {
                (best, best_score) = (revision, score);
            }
            revision += step;
        }

        (earlier, later) = (best, later.min(best + step));
    }

    Ok(earlier)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    fn search(last: i64, unix_ms: i64, time_of: impl Fn(i64) -> i64) -> i64 {
        let time_of = |revision| Ok::<_, Infallible>(Some(time_of(revision)));
        let Ok(found) = estimate_revision_at((2, last), unix_ms, time_of);
        found
    }

    #[test]
    fn search_finds_the_last_revision_up_to_a_time() {
        for last in [1, 2, 3, 33, 34, 100, 2049] {
            for unix_ms in -1..last / 3 + 2 {
                let found = search(last, unix_ms, |revision| revision / 3);
                assert_eq!(
                    found,
                    (unix_ms * 3 + 2).clamp(1, last),
                    "{unix_ms} of {last}"
                );
            }
        }
    }

    #[test]
    fn search_ignores_a_period_with_a_wrong_clock() {
        for wrong in [1, i64::MAX] {
            // The period includes the middle, where a binary search starts.
            let time_of = |revision| match revision {
                450_000..550_000 => wrong,
                _ => revision,
            };
            for unix_ms in [1000, 250_000, 750_000, 999_999] {
                assert_eq!(search(1_000_000, unix_ms, time_of), unix_ms);
            }
        }
    }

    #[test]
    fn long_user_name_is_truncated() {
        let stamp = encode(
            &mut BytesMut::new(),
            -1,
            &"€".repeat(500),
            Cause::LeaseRevoked,
        );
        assert!(stamp.len() <= STAMP_BYTES_MAX);
        assert_eq!(decode(&stamp).map(|stamp| stamp.user), Some("€".repeat(42)));
    }
}
