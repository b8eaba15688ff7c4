//! Format 3 of the history file, which the releases before 0.4.0 wrote.
//!
//! A point ends after its round trips. A round trip whose time has a mantissa of zero is an *extension* instead: the
//! exponent is a tag, and the peer's ID is a value. Extensions hold the pressure and the fsync histogram.
//!
//! The 512 slots after the points are all elections in 0.1.0. In 0.2.0 and 0.3.0, the second half is the availability
//! journal, whose rows start with eight zeros where an election has its term. A file can have both.

use bytes::Buf as _;
use kvorum_admin_api::{Latency, LatencyQuantiles, Pressure};
use kvorum_storage::{SLOT_DATA_BYTES, SlotData, SlotFormat};

use super::{FIRST_ELECTION, election_slot_number, magic};
use crate::history::{election_slot, point_slot};
use crate::metrics::latency::DOUBLINGS;

pub(super) const FORMAT: SlotFormat = SlotFormat {
    magic: magic(3),
    slots: FIRST_ELECTION + 512,
    data_bytes: 124,
    previous: None,
};

/// Position of the five round trips in a point.
const ROUND_TRIPS: std::ops::Range<usize> = 104..124;
/// Tags of the extensions.
const PRESSURE: u16 = 0x1000;
const SYNC_COUNTS_LOW: u16 = 0x2000;
const SYNC_COUNTS_HIGH: u16 = 0x3000;

const JOURNAL_PREFIX_BYTES: usize = 8;

/// Returns the slots in format 4.
pub(super) fn convert(slots: &[SlotData]) -> Vec<SlotData> {
    let mut converted: Vec<_> = slots[..FIRST_ELECTION].iter().map(convert_point).collect();
    converted.resize(slots.len(), [0; SLOT_DATA_BYTES]);

    let mut elections = Vec::new();
    for (number, slot) in slots.iter().enumerate().skip(FIRST_ELECTION) {
        if let Some(election) = election_slot::decode(slot) {
            elections.push((election.term, slot));
        } else {
            converted[number] = *slot;
            converted[number].rotate_left(JOURNAL_PREFIX_BYTES);
        }
    }

    // Two terms can share a slot now, which the later one gets.
    elections.sort_unstable();
    for (term, slot) in elections {
        converted[election_slot_number(term)] = *slot;
    }
    converted
}

fn convert_point(slot: &SlotData) -> SlotData {
    // This skips the extensions, as round trips that took no time.
    let Some(mut point) = point_slot::decode(slot) else {
        return *slot;
    };

    let extension = |tag: u16| {
        slot[ROUND_TRIPS].chunks_exact(4).find_map(|mut entry| {
            let value = entry.get_u16_le();
            (entry.get_u16_le() == tag).then_some(value)
        })
    };

    if let Some([cpu, io]) = extension(PRESSURE).map(u16::to_le_bytes) {
        point.pressure = Some(Pressure {
            cpu_percent: cpu.into(),
            io_percent: io.into(),
        });
    }

    if let Some(sync) = point.sync
        && let Some(low) = extension(SYNC_COUNTS_LOW)
        && let Some(high) = extension(SYNC_COUNTS_HIGH)
    {
        point.sync_counts = unpack_sync_counts((u32::from(high) << 16) | u32::from(low), sync);
    }

    point_slot::encode(&point)
}

/// Unpacks the slow end of the fsync histogram.
///
/// From the highest bit, it has the count from the p99's bucket upward, the next two buckets in use with their counts,
/// and the count of all faster samples. Those go into the median's bucket, unless they are known to be below it.
fn unpack_sync_counts(mut bits: u32, sync: LatencyQuantiles) -> Vec<u32> {
    const BUCKET_BITS: u32 = 4;
    const COUNT_BITS: u32 = 6;

    let mut take = |width: u32| {
        let field = bits & ((1 << width) - 1);
        bits >>= width;
        field
    };
    let rest = take(COUNT_BITS);
    let (third, third_bucket) = (take(COUNT_BITS), take(BUCKET_BITS) as usize);
    let (second, second_bucket) = (take(COUNT_BITS), take(BUCKET_BITS) as usize);
    let slowest = take(COUNT_BITS);

    let rest_bucket = Latency::bucket(sync.p50_ms).min(third_bucket.saturating_sub(1));
    let mut counts = vec![0; DOUBLINGS];
    for (bucket, code) in [
        (rest_bucket, rest),
        (third_bucket, third),
        (second_bucket, second),
        (Latency::bucket(sync.p99_ms), slowest),
    ] {
        if let Some(count) = counts.get_mut(bucket) {
            // A count has three steps per doubling.
            *count += ((f64::from(code) / 3.0).exp2() - 1.0).round() as u32;
        }
    }

    counts
}
