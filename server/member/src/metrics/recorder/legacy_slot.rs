//! Encoding of a history point before the feature level `CLUSTER_SETTINGS`. It has no space for requests, errors, read
//! latency, CPU, network and round trips. Little-endian, in the order of `encode`.

use bytes::{Buf, BufMut};
use kvorum_admin_api::{CommitStages, HistoryPoint, LatencyQuantiles};
use kvorum_storage::{SLOT_DATA_BYTES, SlotData};

use crate::metrics::latency::DOUBLINGS;

pub(super) fn encode(point: &HistoryPoint) -> SlotData {
    let mut slot = [0; SLOT_DATA_BYTES];
    let mut out = &mut slot[..];
    out.put_u32_le(u32::try_from(point.unix_s).unwrap_or(u32::MAX));
    out.put_u8(u8::from(point.is_leader));
    out.put_f32_le(point.puts_per_s as f32);
    out.put_f32_le(point.gets_per_s as f32);
    out.put_u32_le(point.watchers);
    out.put_i64_le(point.revision);

    let stages = &point.stages;
    for latency in [
        point.commit,
        stages.waiting,
        stages.log_sync,
        stages.replication,
        stages.apply,
        point.sync,
    ] {
        // 0 means "no samples"; a real latency is never 0.
        out.put_f32_le(latency.map_or(0.0, |latency| latency.p50_ms as f32));
        out.put_f32_le(latency.map_or(0.0, |latency| latency.p99_ms as f32));
    }

    for bucket in 0..DOUBLINGS {
        out.put_u8(encode_count(point.commit_counts.get(bucket).copied()));
    }

    out.put_f32_le(point.written_bytes_per_s as f32);
    // Sizes in KiB: up to 4 TiB.
    for bytes in [
        point.db_size,
        point.db_size_in_use,
        point.disk_free,
        point.memory,
    ] {
        out.put_u32_le(u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX));
    }

    slot
}

/// Returns the point in a slot; `None` if it is empty.
pub(super) fn decode(slot: &SlotData) -> Option<HistoryPoint> {
    let mut rest = &slot[..];
    let unix_s = rest.get_u32_le().into();
    if unix_s == 0 {
        return None;
    }

    let is_leader = rest.get_u8() != 0;
    let rest = &mut rest;
    let puts_per_s = rest.get_f32_le().into();
    let gets_per_s = rest.get_f32_le().into();
    let watchers = rest.get_u32_le();
    let revision = rest.get_i64_le();
    let commit = latency(rest);

    let stages = CommitStages {
        waiting: latency(rest),
        log_sync: latency(rest),
        replication: latency(rest),
        apply: latency(rest),
    };

    let sync = latency(rest);
    let counts: Vec<u32> = (0..DOUBLINGS)
        .map(|_| decode_count(rest.get_u8()))
        .collect();
    let written_bytes_per_s = rest.get_f32_le().into();
    let mut bytes = || u64::from(rest.get_u32_le()) * 1024;

    Some(HistoryPoint {
        unix_s,
        is_leader,
        puts_per_s,
        gets_per_s,
        watchers,
        revision,
        commit,
        stages,
        commit_counts: if commit.is_some() { counts } else { Vec::new() },
        sync,
        written_bytes_per_s,
        db_size: bytes(),
        db_size_in_use: bytes(),
        disk_free: bytes(),
        memory: bytes(),
        ..HistoryPoint::default()
    })
}

fn latency(rest: &mut &[u8]) -> Option<LatencyQuantiles> {
    let p50 = rest.get_f32_le();
    let p99 = rest.get_f32_le();
    (p99 > 0.0).then_some(LatencyQuantiles {
        p50_ms: p50.into(),
        p99_ms: p99.into(),
    })
}

/// Encodes a count logarithmically, with eight steps per doubling, so that it fits in one byte.
pub(super) fn encode_count(count: Option<u32>) -> u8 {
    let count = f64::from(count.unwrap_or_default());
    ((1.0 + count).log2() * 8.0).round() as u8
}

pub(super) fn decode_count(code: u8) -> u32 {
    ((f64::from(code) / 8.0).exp2() - 1.0).round() as u32
}
