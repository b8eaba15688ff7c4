//! Encoding of a history point in memory, on disk and between members. Little-endian, in the order of `encode`.
//!
//! The slot is full, and a larger one increases the memory and disk writes of every idle member.

use std::cmp::Reverse;

use bytes::{Buf, BufMut};
use kvorum_admin_api::{
    CommitStages, ErrorRate, HistoryPoint, LatencyQuantiles, NetworkRates, Pressure, RequestRates,
    RoundTrip,
};
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};

use crate::metrics::latency::{self, DOUBLINGS};

/// Version of this encoding and of the history file. Raise it with any change to either, and add a conversion in `file`.
pub const FORMAT_VERSION: u8 = 4;

/// Number of status codes and of peers that a point has space for.
pub(super) const ERROR_CODES: usize = 3;
pub(super) const ROUND_TRIPS: usize = 5;

/// Latency bucket that is encoded as 0, which stands for "no samples". It ends at 288 ns.
const FIRST_BUCKET: usize = 40;
/// The missing part of an interval is counted in these fractions, which is exact for whole seconds of a minute.
const MISSING_UNITS: f64 = 240.0;
const MANTISSA_BITS: u32 = 12;
const MANTISSA_MAX: u16 = (1 << MANTISSA_BITS) - 1;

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

    put_histogram(&mut out, &point.commit_counts);

    // Sizes in KiB: up to 4 TiB.
    for bytes in [
        point.db_size,
        point.db_size_in_use,
        point.disk_free_bytes,
        point.memory_bytes,
    ] {
        out.put_u32_le(u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX));
    }

    let rates = point
        .requests
        .to_array()
        .into_iter()
        .chain(point.network.to_array());
    for rate in rates.chain([point.errors_per_s]) {
        out.put_u16_le(encode_decimal(rate));
    }

    for index in 0..ERROR_CODES {
        let error = point.errors.get(index).copied().unwrap_or_default();
        out.put_u8(error.code);
        out.put_u16_le(encode_decimal(error.per_s));
    }

    for index in 0..ROUND_TRIPS {
        let round_trip = point.round_trips.get(index);
        out.put_u16_le(round_trip.map_or(0, |round_trip| round_trip.peer));
        out.put_u16_le(round_trip.map_or(0, |round_trip| encode_decimal(round_trip.ms).max(1)));
    }

    put_histogram(&mut out, &point.sync_counts);

    let pressure = point.pressure.unwrap_or_default();
    out.put_u8(u8::from(point.pressure.is_some()));
    out.put_u8(pressure.cpu_percent.round() as u8);
    out.put_u8(pressure.io_percent.round() as u8);

    let missing = (point.missing_share * MISSING_UNITS).round();
    out.put_u8(missing.min(MISSING_UNITS - 1.0) as u8);

    slot
}

/// Returns the time of a point in Unix seconds; 0 for an empty slot.
pub(super) fn unix_s(slot: &SlotData) -> u64 {
    (&slot[..]).get_u32_le().into()
}

/// Returns `true` if a slot should take the place of the `stored` one in its ring: it is later, or more complete.
pub(super) fn supersedes(slot: &SlotData, stored: &SlotData) -> bool {
    let rank = |slot: &SlotData| (unix_s(slot), Reverse(slot[SLOT_DATA_BYTES - 1]));
    unix_s(slot) > 0 && rank(slot) > rank(stored)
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
    let commit_counts = histogram(rest);
    let [db_size, db_size_in_use, disk_free_bytes, memory_bytes] =
        std::array::from_fn(|_| u64::from(rest.get_u32_le()) * 1024);

    let requests = RequestRates::from_array(decimals(rest));
    let network = NetworkRates::from_array(decimals(rest));
    let [errors_per_s] = decimals(rest);
    let errors = (0..ERROR_CODES)
        .map(|_| ErrorRate {
            code: rest.get_u8(),
            per_s: decode_decimal(rest.get_u16_le()),
        })
        .filter(|error| error.per_s > 0.0)
        .collect();

    let round_trips = (0..ROUND_TRIPS)
        .map(|_| RoundTrip {
            peer: rest.get_u16_le(),
            ms: decode_decimal(rest.get_u16_le()),
        })
        .filter(|round_trip| round_trip.ms > 0.0)
        .collect();
    let sync_counts = histogram(rest);

    let has_pressure = rest.get_u8() != 0;
    let pressure = Pressure {
        cpu_percent: rest.get_u8().into(),
        io_percent: rest.get_u8().into(),
    };

    let missing = f64::from(rest.get_u8()).min(MISSING_UNITS - 1.0);

    Some(HistoryPoint {
        unix_s,
        missing_share: missing / MISSING_UNITS,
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
        commit_counts,
        sync,
        sync_counts,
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
        pressure: has_pressure.then_some(pressure),
        network,
        round_trips,
    })
}

fn put_histogram(out: &mut &mut [u8], counts: &[u32]) {
    for bucket in 0..DOUBLINGS {
        out.put_u8(encode_count(counts.get(bucket).copied()));
    }
}

/// Reads a histogram; empty if it has no samples.
fn histogram(rest: &mut &[u8]) -> Vec<u32> {
    let counts: [u32; DOUBLINGS] = std::array::from_fn(|_| decode_count(rest.get_u8()));
    if counts == [0; DOUBLINGS] {
        Vec::new()
    } else {
        counts.into()
    }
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
