//! Encoding of a history point in memory, on disk and between members. Little-endian, in the order of `encode`.
//!
//! The slot is full, and a larger one would increase the memory and disk writes of every idle member.
//!
//! Release 0.1.0 reads these slots too, as a peer and after a rollback. It skips a round trip whose time has a mantissa of
//! zero, so newer values are *extensions* in that form: the exponent is a tag, and the peer's ID is the value. They take
//! the entries that no peer needs: the pressure fits with up to five members, and the fsync histogram with up to three.

use bytes::{Buf, BufMut};
use kvorum_admin_api::{
    CommitStages, ErrorRate, HistoryPoint, Latency, LatencyQuantiles, NetworkRates, Pressure,
    RequestRates, RoundTrip,
};
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};

use crate::metrics::latency::{self, DOUBLINGS};

/// Number of status codes and of peers that a point has space for.
pub(super) const ERROR_CODES: usize = 3;
pub(super) const ROUND_TRIPS: usize = 5;

/// Latency bucket that is encoded as 0, which stands for "no samples". It ends at 288 ns.
const FIRST_BUCKET: usize = 40;
const MANTISSA_BITS: u32 = 12;
const MANTISSA_MAX: u16 = (1 << MANTISSA_BITS) - 1;

/// Tags of the extensions.
const PRESSURE: u16 = 1 << MANTISSA_BITS;
const SYNC_COUNTS_LOW: u16 = 2 << MANTISSA_BITS;
const SYNC_COUNTS_HIGH: u16 = 3 << MANTISSA_BITS;
/// Widths of the fields of the packed fsync histogram, in bits.
const BUCKET_BITS: u32 = 4;
const COUNT_BITS: u32 = 6;

pub(super) fn encode(point: &HistoryPoint) -> SlotData {
    let mut slot = [0; SLOT_DATA_BYTES];
    let mut out = &mut slot[..];
    out.put_u32_le(u32::try_from(point.unix_s).unwrap_or(u32::MAX));
    out.put_u8(u8::from(point.is_leader));
    for value in [
        point.puts_per_s,
        point.gets_per_s,
        point.written_bytes_per_s,
        point.cpu_percent,
        point.watch_events_per_s,
        point.syncs_per_s,
    ] {
        out.put_u16_le(encode_decimal(value));
    }

    out.put_u32_le(point.watchers);
    out.put_u32_le(point.keys);

    let stages = &point.stages;
    for latency in [
        point.commit,
        stages.waiting,
        stages.log_sync,
        stages.replication,
        stages.apply,
        point.sync,
        point.read,
    ] {
        out.put_u8(latency.map_or(0, |latency| encode_latency(latency.p50_ms)));
        out.put_u8(latency.map_or(0, |latency| encode_latency(latency.p99_ms)));
    }

    for bucket in 0..DOUBLINGS {
        out.put_u8(encode_count(point.commit_counts.get(bucket).copied()));
    }

    // Sizes in KiB: up to 4 TiB.
    for bytes in [
        point.db_size,
        point.db_size_in_use,
        point.disk_free_bytes,
        point.memory_bytes,
    ] {
        out.put_u32_le(u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX));
    }

    let rates = point.requests.to_array().into_iter();
    let rates = rates.chain(point.network.to_array());
    for rate in rates.chain([point.errors_per_s]) {
        out.put_u16_le(encode_decimal(rate));
    }

    for index in 0..ERROR_CODES {
        let error = point.errors.get(index).copied().unwrap_or_default();
        out.put_u8(error.code);
        out.put_u16_le(encode_decimal(error.per_s));
    }

    let round_trips = point.round_trips.iter();
    let round_trips =
        round_trips.map(|round_trip| (round_trip.peer, encode_decimal(round_trip.ms).max(1)));
    for (value, code) in round_trips.chain(extensions(point)).take(ROUND_TRIPS) {
        out.put_u16_le(value);
        out.put_u16_le(code);
    }

    slot
}

/// Returns the value and the tag of each extension, the most important first.
fn extensions(point: &HistoryPoint) -> Vec<(u16, u16)> {
    let mut entries = Vec::new();
    if let Some(pressure) = point.pressure {
        let percents = [pressure.cpu_percent, pressure.io_percent];
        let bytes = percents.map(|percent| percent.round() as u8);
        entries.push((u16::from_le_bytes(bytes), PRESSURE));
    }

    if let Some(sync) = point.sync.filter(|_| !point.sync_counts.is_empty()) {
        let bits = pack_sync_counts(&point.sync_counts, sync);
        entries.push((bits as u16, SYNC_COUNTS_LOW));
        entries.push(((bits >> 16) as u16, SYNC_COUNTS_HIGH));
    }

    entries
}

/// Packs the slow end of a histogram, on which the p99 of a longer period depends. From the highest bit: the count from
/// the p99's bucket upward, the next two buckets in use with their counts, and the count of all faster samples.
fn pack_sync_counts(counts: &[u32], sync: LatencyQuantiles) -> u32 {
    // Three steps per doubling, up to two million.
    let code =
        |count: f64| (((1.0 + count).log2() * 3.0).round() as u32).min((1 << COUNT_BITS) - 1);

    let (faster, slowest) = counts.split_at(Latency::bucket(sync.p99_ms).min(counts.len()));
    let faster = faster.iter().copied().map(f64::from).enumerate().rev();
    let mut faster = faster.filter(|(_, count)| *count > 0.0);

    let mut bits = code(slowest.iter().copied().map(f64::from).sum());
    for _ in 0..2 {
        let (bucket, count) = faster.next().unwrap_or_default();
        bits = (bits << BUCKET_BITS) | bucket as u32;
        bits = (bits << COUNT_BITS) | code(count);
    }

    (bits << COUNT_BITS) | code(faster.map(|(_, count)| count).sum())
}

/// Reverses [`pack_sync_counts`]. The faster samples go into the median's bucket, unless they are known to be below it.
fn unpack_sync_counts(mut bits: u32, sync: LatencyQuantiles) -> Vec<u32> {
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
            *count += ((f64::from(code) / 3.0).exp2() - 1.0).round() as u32;
        }
    }

    counts
}

/// Returns the time of a point in Unix seconds; 0 for an empty slot.
pub(super) fn unix_s(slot: &SlotData) -> u64 {
    (&slot[..]).get_u32_le().into()
}

/// Returns the point in a slot; `None` if it is empty.
pub(super) fn decode(slot: &SlotData) -> Option<HistoryPoint> {
    if unix_s(slot) == 0 {
        return None;
    }

    let rest = &mut &slot[..];
    let unix_s = rest.get_u32_le().into();
    let is_leader = rest.get_u8() != 0;
    let [puts_per_s, gets_per_s, written_bytes_per_s, cpu_percent] = decimals(rest);
    let [watch_events_per_s, syncs_per_s] = decimals(rest);
    let watchers = rest.get_u32_le();
    let keys = rest.get_u32_le();

    let [commit, waiting, log_sync, replication, apply, sync, read] =
        std::array::from_fn(|_| quantiles(rest));
    let counts: [u32; DOUBLINGS] = std::array::from_fn(|_| decode_count(rest.get_u8()));
    let [db_size, db_size_in_use, disk_free_bytes, memory_bytes] =
        std::array::from_fn(|_| u64::from(rest.get_u32_le()) * 1024);

    let requests = RequestRates::from_array(decimals(rest));
    let network = NetworkRates::from_array(decimals(rest));
    let [errors_per_s] = decimals(rest);
    let errors = (0..ERROR_CODES).map(|_| ErrorRate {
        code: rest.get_u8(),
        per_s: decode_decimal(rest.get_u16_le()),
    });
    let errors = errors.filter(|error| error.per_s > 0.0).collect();

    let entries: [(u16, u16); ROUND_TRIPS] =
        std::array::from_fn(|_| (rest.get_u16_le(), rest.get_u16_le()));
    let round_trips = entries.into_iter().map(|(peer, code)| RoundTrip {
        peer,
        ms: decode_decimal(code),
    });

    let extension = |tag: u16| Some(entries.iter().find(|(_, code)| *code == tag)?.0);
    let pressure = extension(PRESSURE).map(u16::to_le_bytes);
    let sync_bits = extension(SYNC_COUNTS_LOW).zip(extension(SYNC_COUNTS_HIGH));
    let sync_counts = sync_bits.zip(sync).map(|((low, high), sync)| {
        unpack_sync_counts((u32::from(high) << 16) | u32::from(low), sync)
    });

    Some(HistoryPoint {
        unix_s,
        resolution_s: 0,
        is_leader,
        puts_per_s,
        gets_per_s,
        watchers,
        watch_events_per_s,
        keys,
        syncs_per_s,
        commit,
        stages: CommitStages {
            waiting,
            log_sync,
            replication,
            apply,
        },
        commit_counts: commit.map(|_| counts.into()).unwrap_or_default(),
        sync,
        sync_counts: sync_counts.unwrap_or_default(),
        written_bytes_per_s,
        db_size,
        db_size_in_use,
        disk_free_bytes,
        memory_bytes,
        requests,
        errors_per_s,
        errors,
        read,
        cpu_percent,
        pressure: pressure.map(|[cpu, io]| Pressure {
            cpu_percent: cpu.into(),
            io_percent: io.into(),
        }),
        network,
        round_trips: round_trips
            .filter(|round_trip| round_trip.ms > 0.0)
            .collect(),
    })
}

fn quantiles(rest: &mut &[u8]) -> Option<LatencyQuantiles> {
    let [p50, p99] = [rest.get_u8(), rest.get_u8()];
    let millis = |code: u8| latency::upper(FIRST_BUCKET + usize::from(code)) / 1e6;
    (p99 != 0).then(|| LatencyQuantiles {
        p50_ms: millis(p50),
        p99_ms: millis(p99),
    })
}

/// Encodes a latency as its histogram bucket. A measured quantile is the upper bound of one, so it loses nothing.
fn encode_latency(ms: f64) -> u8 {
    // The bound itself belongs to the next bucket, and may have been rounded up.
    let bucket = latency::bucket((ms * 0.97e6) as u64);
    u8::try_from(bucket.saturating_sub(FIRST_BUCKET).max(1)).unwrap_or(u8::MAX)
}

/// Encodes a count logarithmically, with eight steps per doubling, so that it fits in one byte.
fn encode_count(count: Option<u32>) -> u8 {
    let count = f64::from(count.unwrap_or(0));
    ((1.0 + count).log2() * 8.0).round() as u8
}

fn decode_count(code: u8) -> u32 {
    ((f64::from(code) / 8.0).exp2() - 1.0).round() as u32
}

fn decimals<const N: usize>(rest: &mut &[u8]) -> [f64; N] {
    std::array::from_fn(|_| decode_decimal(rest.get_u16_le()))
}

/// Encodes a value as mantissa × 10^(exponent − 3), which is exact for integers up to 4,095 and otherwise accurate to
/// 0.13 %.
fn encode_decimal(value: f64) -> u16 {
    let encoded = (0..16u16).find_map(|exponent| {
        let mantissa = (value * 1000.0 / 10f64.powi(exponent.into())).round();
        (mantissa <= f64::from(MANTISSA_MAX)).then_some(exponent << MANTISSA_BITS | mantissa as u16)
    });
    encoded.unwrap_or(u16::MAX)
}

fn decode_decimal(code: u16) -> f64 {
    f64::from(code & MANTISSA_MAX) * 10f64.powi((code >> MANTISSA_BITS).into()) / 1000.0
}
