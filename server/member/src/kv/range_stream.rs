//! Range result in chunks of one revision, for results that are too large to be held in memory.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission, required_permissions};
use kvorum_core::backend::{BackendError, RecordReader};
use kvorum_core::command_result::RangeResult;
use kvorum_core::mvcc::{RangeScan, validate};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use prost::Message;

use crate::auth::permissions::ReadPermit;
use crate::handle::MemberHandle;

/// Key-value pairs in the first chunk, few so that it arrives early. (etcd 3.7: initialStreamChunkLimit)
const FIRST_PAIRS: i64 = 10;
/// Key-value pairs read at once. Their sizes are known only afterwards, and each may have the maximum request size.
const PAIRS: i64 = 16;
/// Reads after which other tasks of the thread get a turn.
const READS_PER_TURN: u32 = 64;

/// Part of a range result.
#[derive(Clone, Debug)]
pub struct RangeChunk {
    /// Encoded `mvccpb.KeyValue`s, in key order across all chunks.
    pub kvs: Vec<Bytes>,
    /// Summary of the range, in the last chunk only.
    pub last: Option<RangeSummary>,
}

/// Summary of a completely read range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeSummary {
    /// Revision of the store at the start of the request.
    pub revision: i64,
    /// The interval has more keys than `limit`.
    pub more: bool,
    /// Number of keys in the interval, regardless of the limit.
    pub count: i64,
}

/// Range request that is read in chunks.
#[derive(Debug)]
pub struct RangeStream {
    handle: MemberHandle,
    caller: AuthInfo,
    pass: ReadPermit,
    /// Requested interval.
    asked: (Bytes, Bytes),
    /// Part of the request that remains to be read.
    rest: pb::RangeRequest,
    revision: i64,
    piece_bytes: usize,
    /// Number of pairs that the limit still permits.
    left: i64,
    sent: i64,
}

impl MemberHandle {
    /// Starts a range request that is answered in chunks of about `piece_bytes`, in key order. Callers must reject
    /// sort options and revision filters. Linearizable unless the request is `serializable`.
    ///
    /// # Errors
    /// Returns an error if the key is empty, the caller may not read the range, or the read barrier fails.
    pub async fn range_pieces(
        &self,
        caller: &AuthInfo,
        request: pb::RangeRequest,
        piece_bytes: usize,
    ) -> Result<RangeStream, Error> {
        validate::range(&request)?;
        if !request.serializable {
            self.read_barrier().await?;
        }

        let pass = self.begin_read(caller, || required_permissions::range(&request))?;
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
            pass,
            asked: (request.key.clone(), request.range_end.clone()),
            revision: current,
            piece_bytes,
            left: if unlimited { i64::MAX } else { request.limit },
            sent: 0,
            rest: pb::RangeRequest {
                revision: pinned,
                sort_order: 0,
                sort_target: 0,
                ..request
            },
        })
    }
}

impl RangeStream {
    /// Returns the next chunk. It must not be called again after the chunk with `last`.
    ///
    /// # Errors
    /// Returns an error if the revision is in the future or was compacted, perhaps after some chunks, or if users or
    /// roles have changed.
    pub async fn next(&mut self) -> Result<RangeChunk, Error> {
        let piece = self.next_piece().await?;
        let (key, range_end) = &self.asked;
        self.handle.finish_read(&self.caller, self.pass, || {
            vec![RequiredPermission::read(key, range_end)]
        })?;
        Ok(piece)
    }

    async fn next_piece(&mut self) -> Result<RangeChunk, Error> {
        if self.rest.count_only {
            let count = self.count().await?;
            return Ok(self.end(Vec::new(), false, count));
        }

        let mut kvs = Vec::new();
        let mut bytes = 0;
        for reads in 1_u32.. {
            let first = self.sent == 0;
            self.rest.limit = if first { FIRST_PAIRS } else { PAIRS }.min(self.left);
            let reply = self.read(false).await?;
            let pairs = i64::try_from(reply.kvs.len()).unwrap_or(i64::MAX);
            self.sent += pairs;
            self.left -= pairs;
            bytes += reply.kvs.iter().map(Bytes::len).sum::<usize>();
            if let Some(pair) = reply.kvs.last() {
                self.rest.key = self.key_after(pair)?;
            }

            kvs.extend(reply.kvs);
            if !reply.more || self.left == 0 {
                let beyond = if reply.more { self.count().await? } else { 0 };
                return Ok(self.end(kvs, reply.more, self.sent + beyond));
            }
            if first || bytes >= self.piece_bytes {
                break;
            }

            if reads % READS_PER_TURN == 0 {
                tokio::task::yield_now().await;
            }
        }

        Ok(RangeChunk { kvs, last: None })
    }

    const fn end(&self, kvs: Vec<Bytes>, more: bool, count: i64) -> RangeChunk {
        let last = RangeSummary {
            revision: self.revision,
            more,
            count,
        };
        RangeChunk {
            kvs,
            last: Some(last),
        }
    }

    /// Returns the number of remaining keys.
    async fn count(&mut self) -> Result<i64, Error> {
        self.rest.count_only = true;
        Ok(self.read(true).await?.count)
    }

    async fn read(&self, counted: bool) -> Result<RangeResult, Error> {
        let begin = Instant::now();
        let read = self.read_pairs(counted).await;
        self.handle
            .shared
            .meters
            .ranged(begin.elapsed(), read.is_ok());
        read
    }

    async fn read_pairs(&self, counted: bool) -> Result<RangeResult, Error> {
        let shared = &self.handle.shared;
        let records: Arc<dyn RecordReader> = shared.state.clone();
        let mut reading = RangeScan::new(&shared.store.read(), &self.rest)?;
        if !counted {
            reading = reading.without_count();
        }

        while reading.page(&shared.store.read())? {
            tokio::task::yield_now().await;
        }
        self.handle.finish(reading, &records)
    }

    fn key_after(&self, pair: &Bytes) -> Result<Bytes, Error> {
        let pair = KeyValue::decode(pair.clone()).map_err(|error| {
            self.handle.storage_failed(BackendError::corrupt(format!(
                "a stored pair does not decode: {error}"
            )))
        })?;
        let mut key = Vec::with_capacity(pair.key.len() + 1);
        key.extend_from_slice(&pair.key);
        key.push(0);
        Ok(key.into())
    }
}
