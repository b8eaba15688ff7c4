//! Streams a range in chunks at a single revision, for results that are too large to hold in memory.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission, required_permissions};
use kvorum_core::backend::BackendError;
use kvorum_core::command_result::RangeResult;
use kvorum_core::mvcc::{RangeScan, validate};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use prost::Message;

use crate::auth::permissions::ReadPermit;
use crate::handle::MemberHandle;
use crate::kv::pair_encoder::{PairEncoder, field_bytes};
use crate::state::memory::pool::MemoryReservation;

/// Key-value pairs in the first chunk. Small, so that it arrives quickly. (etcd 3.7: initialStreamChunkLimit)
const FIRST_PAIRS: i64 = 10;
/// Limits of one read. It is loaded before its memory is reserved, and may exceed the size by one pair.
const PAIRS: i64 = 128;
const READ_BYTES: usize = 128 * 1024;
/// Number of reads after which the task yields.
const READS_PER_YIELD: u32 = 8;
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Part of a range result.
#[derive(Clone, Debug)]
pub struct RangeChunk {
    /// Key-value pairs as fields of a `RangeResponse`, split at any byte. They are in key order across all chunks.
    pub fields: Vec<Bytes>,
    /// Summary of the range, in the last chunk only.
    pub last: Option<RangeSummary>,
}

/// Summary of a completely read range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeSummary {
    /// Revision of the store at the start of the request.
    pub revision: i64,
    /// Whether the range has more keys than `limit`.
    pub more: bool,
    /// Number of keys in the range, regardless of the limit.
    pub count: i64,
}

/// Range request that is read in chunks.
#[derive(Debug)]
pub struct RangeStream {
    handle: MemberHandle,
    caller: AuthInfo,
    permit: ReadPermit,
    /// Requested key and range end.
    range: (Bytes, Bytes),
    /// Part of the request that remains to be read.
    request: pb::RangeRequest,
    revision: i64,
    chunk_bytes: usize,
    /// Number of pairs that the limit still permits.
    remaining: i64,
    /// Number of pairs that the next read looks up.
    next_pairs: i64,
    sent: i64,
}

impl MemberHandle {
    /// Starts a range request that is returned in chunks of about `chunk_bytes`, in key order. Callers must reject
    /// sort options and revision filters. Linearizable unless the request is `serializable`.
    ///
    /// # Errors
    /// Returns an error if the key is empty, the caller may not read the range, or the read barrier fails.
    pub async fn range_stream(
        &self,
        caller: &AuthInfo,
        request: pb::RangeRequest,
        chunk_bytes: usize,
    ) -> Result<RangeStream, Error> {
        validate::range(&request)?;
        if !request.serializable {
            self.read_barrier_across_elections().await?;
        }

        let permit = self.begin_read(caller, || required_permissions::range(&request))?;
        let current = self.shared.store.read().current();
        let pinned = if request.revision <= 0 {
            current
        } else {
            request.revision
        };

        let unlimited = request.limit <= 0;
        Ok(RangeStream {
            handle: self.clone(),
            caller: caller.clone(),
            permit,
            range: (request.key.clone(), request.range_end.clone()),
            revision: current,
            chunk_bytes,
            remaining: if unlimited { i64::MAX } else { request.limit },
            next_pairs: FIRST_PAIRS,
            sent: 0,
            request: pb::RangeRequest {
                revision: pinned,
                sort_order: 0,
                sort_target: 0,
                ..request
            },
        })
    }

    /// Waits for a read index through elections, for up to the request timeout. Other reads fail early without a leader, so
    /// that their client tries another member, but etcd's client never retries a stream.
    ///
    /// # Errors
    /// Fails if there is no quorum within the request timeout.
    pub async fn read_barrier_across_elections(&self) -> Result<(), Error> {
        let deadline = Instant::now() + self.shared.options.request_timeout();
        loop {
            match self.read_barrier().await {
                Err(Error::NoLeader | Error::LeaderChanged) if Instant::now() < deadline => {
                    tokio::time::sleep(ELECTION_POLL_INTERVAL).await;
                }
                result => return result,
            }
        }
    }
}

impl RangeStream {
    /// Returns the next chunk, and grows the empty `reservation` to its size. The chunk is smaller if memory is scarce. It
    /// must not be called again after the chunk with `last`.
    ///
    /// # Errors
    /// Returns an error if the revision is in the future or was compacted, perhaps after some chunks, if users or
    /// roles have changed, or if no memory becomes available.
    pub async fn next(&mut self, reservation: &mut MemoryReservation) -> Result<RangeChunk, Error> {
        let chunk = self.next_chunk(reservation).await?;
        let (key, range_end) = &self.range;
        self.handle.finish_read(&self.caller, self.permit, || {
            vec![RequiredPermission::read(key, range_end)]
        })?;
        Ok(chunk)
    }

    async fn next_chunk(
        &mut self,
        reservation: &mut MemoryReservation,
    ) -> Result<RangeChunk, Error> {
        if self.request.count_only {
            let count = self.count().await?;
            return Ok(self.last_chunk(PairEncoder::default(), false, count));
        }

        let mut kvs = PairEncoder::default();
        let mut bytes = 0;
        for reads in 1_u32.. {
            let first = self.sent == 0;
            self.request.limit = self.next_pairs.min(self.remaining);
            let result = self.read(READ_BYTES.min(self.chunk_bytes - bytes)).await?;

            let read_bytes: usize = result.kvs.iter().map(|kv| field_bytes(kv)).sum();
            let missing_bytes = (bytes + read_bytes).saturating_sub(reservation.bytes());
            if !reservation.try_grow(missing_bytes) {
                if bytes > 0 {
                    break;
                }
                // A waiting stream must hold nothing. The revision is fixed, so the next read has the same size.
                drop(result);
                reservation.grow(missing_bytes).await?;
                continue;
            }

            let pairs = i64::try_from(result.kvs.len()).unwrap_or(i64::MAX);
            self.sent += pairs;
            self.remaining -= pairs;
            bytes += read_bytes;
            // Looking up more pairs than a read has room for would walk the index several times.
            let fitting = READ_BYTES * result.kvs.len() / read_bytes.max(1);
            self.next_pairs = i64::try_from(fitting + 1).map_or(PAIRS, |pairs| pairs.min(PAIRS));
            if let Some(pair) = result.kvs.last() {
                self.request.key = self.key_after(pair)?;
            }

            kvs.extend(result.kvs);
            if !result.more || self.remaining == 0 {
                let excess = if result.more { self.count().await? } else { 0 };
                return Ok(self.last_chunk(kvs, result.more, self.sent + excess));
            }
            if first || bytes >= self.chunk_bytes {
                break;
            }

            if reads % READS_PER_YIELD == 0 {
                tokio::task::yield_now().await;
            }
        }

        Ok(RangeChunk {
            fields: kvs.finish(),
            last: None,
        })
    }

    fn last_chunk(&self, kvs: PairEncoder, more: bool, count: i64) -> RangeChunk {
        let last = RangeSummary {
            revision: self.revision,
            more,
            count,
        };
        RangeChunk {
            fields: kvs.finish(),
            last: Some(last),
        }
    }

    /// Returns the number of remaining keys.
    async fn count(&mut self) -> Result<i64, Error> {
        self.request.count_only = true;
        Ok(self.read(0).await?.count)
    }

    /// Reads the next pairs, up to the first that exceeds `bytes_max`.
    async fn read(&self, bytes_max: usize) -> Result<RangeResult, Error> {
        let start = Instant::now();
        let read = self.read_pairs(bytes_max).await;
        self.handle
            .shared
            .telemetry
            .metrics()
            .record_range(start.elapsed(), read.is_ok());
        read
    }

    async fn read_pairs(&self, bytes_max: usize) -> Result<RangeResult, Error> {
        let shared = &self.handle.shared;
        let records = shared.store.cached_records();
        let mut scan = RangeScan::new(&shared.store.read(), &self.request)?;
        if !self.request.count_only {
            scan = scan.without_count();
        }

        while scan.page(&shared.store.read())? {
            tokio::task::yield_now().await;
        }
        let at = scan.revision();
        self.handle
            .check_missing_record(at, scan.finish_within(&*records, bytes_max))
    }

    fn key_after(&self, pair: &Bytes) -> Result<Bytes, Error> {
        let pair = KeyValue::decode(pair.clone()).map_err(|error| {
            self.handle.storage_failed(BackendError::corrupt(format!(
                "failed to decode a stored key-value pair: {error}"
            )))
        })?;
        let mut key = Vec::with_capacity(pair.key.len() + 1);
        key.extend_from_slice(&pair.key);
        key.push(0);
        Ok(key.into())
    }
}
