//! Range requests of any size: small ones are answered at once, large ones page by page under the memory budget.
//!
//! A large response is encoded while it is read, into pieces that are freed one by one as they are sent, so that it
//! needs little more memory than its own size. Only results that must be sorted are collected first.

use std::sync::Arc;
use std::time::Instant;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, required_permissions};
use kvorum_core::backend::{BackendError, RecordReader};
use kvorum_core::command_result::RangeResult;
use kvorum_core::mvcc::range::{
    RangeRow, fetch, filter_and_sort, is_unsorted, matches_filters, strip_value,
};
use kvorum_core::mvcc::{RangeScan, ReadError, ReadTxn, txn, validate};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use pb::response_op::Response;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use tokio::task::coop::consume_budget;

use crate::handle::MemberHandle;
use crate::runtime::memory_budget::{MemoryBudget, MemoryReservation, REPLY_FREE_BYTES};

/// Size of the pieces of a large response. A larger key-value pair is a piece of its own.
const PIECE_BYTES: usize = 64 * 1024;
/// Rows in the first batch, few because each may have the maximum request size and there is no memory for them yet.
const BATCH_ROWS: usize = 2;
/// The batch size is doubled while a batch has fewer bytes than this.
const BATCH_BYTES: usize = 256 * 1024;
/// Memory per row, beside its key-value pair, while rows are collected for sorting.
const ROW_BYTES: usize = 192;
/// Field number of the pairs in a `RangeResponse`.
const KVS: u32 = 2;
/// Restarts of a read of the newest state that compactions overtake.
const RESTARTS_MAX: usize = 100;

/// Result of a range request.
#[derive(Debug)]
pub enum RangeOutput {
    /// Result of moderate size.
    Small(RangeResult),
    /// Encoded result of any size.
    Large(EncodedRange),
}

/// Range result with its key-value pairs encoded as fields of a `RangeResponse`.
#[derive(Debug)]
pub struct EncodedRange {
    /// Revision of the store when the range was read.
    pub revision: i64,
    /// The interval has more keys than the limit.
    pub more: bool,
    /// Number of keys in the interval.
    pub count: i64,
    /// Encoded key-value pairs, split at any byte.
    pub pieces: Vec<Bytes>,
    /// Memory reservation of the pieces.
    pub hold: MemoryReservation,
}

impl MemberHandle {
    /// Returns a range of any size, linearizable unless the request is `serializable`. `client` is the budget of the client.
    ///
    /// # Errors
    /// Returns an error if the request is invalid, the caller may not read the range, the read barrier fails, or no
    /// memory is available.
    pub async fn range_any_size(
        &self,
        caller: &AuthInfo,
        request: pb::RangeRequest,
        client: &Arc<MemoryBudget>,
    ) -> Result<RangeOutput, Error> {
        validate::range(&request)?;
        if !request.serializable {
            self.read_barrier().await?;
        }

        let pass = self.begin_read(caller, || required_permissions::range(&request))?;
        let begin = Instant::now();
        let mut answer = self.range_once(&request, client).await;
        for _ in 0..RESTARTS_MAX {
            if request.revision > 0 || !matches!(answer, Err(Error::Compacted)) {
                break;
            }
            answer = self.range_once(&request, client).await;
        }

        let took = begin.elapsed();
        self.shared.meters.ranged(took, answer.is_ok());
        self.shared.meters.apply.look_at(took);
        self.finish_read(caller, pass, || required_permissions::range(&request))?;
        answer
    }

    async fn range_once(
        &self,
        request: &pb::RangeRequest,
        client: &Arc<MemoryBudget>,
    ) -> Result<RangeOutput, Error> {
        let (reading, more) = {
            let store = self.shared.store.read();
            let mut reading = RangeScan::new(&store, request)?;
            let more = reading.page(&store)?;
            (reading, more)
        };
        if !more && is_small(reading.rows()) {
            let records: Arc<dyn RecordReader> = self.shared.state.clone();
            return Ok(RangeOutput::Small(self.finish(reading, &records)?));
        }

        // Boxed to keep the futures of small reads small, as those return above.
        Box::pin(self.range_large(request, reading, more, client)).await
    }

    async fn range_large(
        &self,
        request: &pb::RangeRequest,
        mut reading: RangeScan<'_>,
        mut more: bool,
        client: &Arc<MemoryBudget>,
    ) -> Result<RangeOutput, Error> {
        let memory = self.shared.budget.reserve().within(client);
        let mut sink = RangeEncoder::new(request, memory);
        loop {
            let rows = reading.take_rows();
            self.fetch_rows(rows, reading.revision(), &mut sink).await?;
            if !more {
                return Ok(RangeOutput::Large(sink.finish(&reading)));
            }
            tokio::task::yield_now().await;
            more = reading.page(&self.shared.store.read())?;
        }
    }

    /// Passes the key-value pairs of `rows` to the sink in batches, each once there is memory for it. Pairs that can
    /// be read again are released while waiting.
    async fn fetch_rows(
        &self,
        mut rows: Vec<RangeRow>,
        at: i64,
        taker: &mut impl RowSink,
    ) -> Result<(), Error> {
        let mut done = 0;
        let mut batch = BATCH_ROWS;
        while let Some(rest) = rows.get_mut(done..)
            && !rest.is_empty()
        {
            // Ready again after all other connections had their turn, if this one has read much in its own.
            consume_budget().await;
            let end = batch.min(rest.len());
            let mut kvs = self.fetch_now(rest.get(..end).unwrap_or_default(), at)?;
            let cost = taker.cost(&kvs);
            if !taker.hold().try_grow(cost) {
                drop(kvs);
                rest.iter_mut().for_each(RangeRow::release);
                taker.hold().grow(cost).await?;
                let store = self.shared.store.read();
                rest.iter_mut().for_each(|row| row.load_from_cache(&store));
                drop(store);
                kvs = self.fetch_now(rest.get(..end).unwrap_or_default(), at)?;
            }

            let bytes: usize = kvs.iter().map(Bytes::len).sum();
            taker.take(kvs);
            done += end;
            for _ in 0..bytes / PIECE_BYTES {
                consume_budget().await;
            }

            batch = match bytes {
                more if more > BATCH_BYTES => (batch / 2).max(1),
                less if less < BATCH_BYTES / 2 => batch * 2,
                _ => batch,
            };
        }

        Ok(())
    }

    fn fetch_now(&self, rows: &[RangeRow], at: i64) -> Result<Vec<Bytes>, Error> {
        let records: Arc<dyn RecordReader> = self.shared.state.clone();
        self.unless_lost(at, fetch(rows, &records))
    }

    /// Converts the error for a missing record. A record may be missing after a compaction above the revision read, or
    /// after a snapshot has replaced the state; otherwise the state store has lost it, and the member stops.
    pub(crate) fn unless_lost<T>(&self, at: i64, result: Result<T, ReadError>) -> Result<T, Error> {
        match result {
            Err(ReadError::Rejected(Error::Compacted))
                if self.shared.store.read().compacted() <= at =>
            {
                if self.shared.was_replaced_lately() {
                    return Err(Error::LeaderChanged);
                }
                Err(self.storage_failed(BackendError::corrupt(format!(
                    "a record readable at revision {at} is missing; restore this member"
                ))))
            }
            result => self.read_result(result),
        }
    }

    /// Executes a read-only transaction of any size at one revision.
    pub(crate) async fn read_txn(
        &self,
        caller: &AuthInfo,
        request: &pb::TxnRequest,
        client: Option<&Arc<MemoryBudget>>,
    ) -> Result<(pb::TxnResponse, MemoryReservation), Error> {
        if !txn::is_serializable(request) {
            // Clients treat every transaction as a write when they decide on a retry.
            self.read_barrier().await.map_err(|error| match error {
                Error::NoLeader => Error::NotExecuted,
                other => other,
            })?;
        }

        let pass = self.begin_read(caller, || required_permissions::txn(request))?;
        let begin = Instant::now();
        let mut restarts = 0;
        loop {
            // An explicitly requested revision is rejected at the start of the next attempt.
            match Box::pin(self.read_txn_once(request, client)).await {
                Err(Error::Compacted) if restarts < RESTARTS_MAX => restarts += 1,
                answer => {
                    self.shared.meters.apply.look_at(begin.elapsed());
                    self.finish_read(caller, pass, || required_permissions::txn(request))?;
                    return answer;
                }
            }
        }
    }

    async fn read_txn_once(
        &self,
        request: &pb::TxnRequest,
        client: Option<&Arc<MemoryBudget>>,
    ) -> Result<(pb::TxnResponse, MemoryReservation), Error> {
        let steps = self.read_result(ReadTxn::new(&self.shared.store.read(), request))?;
        let mut hold = self.shared.budget.reserve();
        if let Some(client) = client {
            hold = hold.within(client);
        }

        let mut responses = Vec::new();
        for (range, mut reading) in steps.range_scans() {
            let mut sink = TxnRangeDecoder {
                request: range,
                rows: Vec::new(),
                hold,
            };

            loop {
                let more = reading.page(&self.shared.store.read())?;
                let rows = reading.take_rows();
                self.fetch_rows(rows, steps.revision, &mut sink).await?;
                if !more {
                    break;
                }
                tokio::task::yield_now().await;
            }

            let response;
            (response, hold) = sink.finish(&reading);
            let response = Some(Response::ResponseRange(response));
            responses.push(pb::ResponseOp { response });
        }

        let response = pb::TxnResponse {
            header: Some(self.header(steps.revision)),
            succeeded: steps.succeeded,
            responses,
        };
        self.shared.meters.read_txn(&steps.ops);
        Ok((response, hold))
    }
}

/// Returns `true` if the rows are in memory and small enough to need no reservation.
fn is_small(rows: &[RangeRow]) -> bool {
    let mut bytes = 0;
    rows.iter().all(|row| {
        bytes += row.pair_bytes().unwrap_or(usize::MAX / 2);
        bytes <= REPLY_FREE_BYTES
    })
}

/// Receiver of fetched key-value pairs.
trait RowSink {
    fn cost(&self, kvs: &[Bytes]) -> usize;
    fn hold(&mut self) -> &mut MemoryReservation;
    fn take(&mut self, kvs: Vec<Bytes>);
}

/// Returns the encoded size of a key-value pair as a message field.
fn field_bytes(kv: &[u8]) -> usize {
    1 + encoded_len_varint(kv.len() as u64) + kv.len()
}

fn limit_of(request: &pb::RangeRequest) -> usize {
    let limit = usize::try_from(request.limit).ok().filter(|l| *l > 0);
    limit.unwrap_or(usize::MAX)
}

/// Key-value pairs of a response: encoded at once, or collected if they must be sorted.
struct RangeEncoder<'r> {
    request: &'r pb::RangeRequest,
    plain: bool,
    /// Number of pairs that may still be encoded.
    left: usize,
    more: bool,
    rows: Vec<Bytes>,
    pieces: Vec<Bytes>,
    open: BytesMut,
    hold: MemoryReservation,
}

impl<'r> RangeEncoder<'r> {
    fn new(request: &'r pb::RangeRequest, hold: MemoryReservation) -> Self {
        Self {
            request,
            plain: is_unsorted(request),
            left: limit_of(request),
            more: false,
            rows: Vec::new(),
            pieces: Vec::new(),
            open: BytesMut::new(),
            hold,
        }
    }

    fn encode(&mut self, mut kv: Bytes, ahead_bytes: usize) {
        if self.left == 0 {
            self.more = !self.request.count_only;
            return;
        }

        self.left -= 1;
        if self.request.keys_only {
            strip_value(&mut kv);
        }

        let field = field_bytes(&kv);
        if self.open.capacity() - self.open.len() < field {
            self.close_piece();
            self.open = BytesMut::with_capacity(ahead_bytes.clamp(field, PIECE_BYTES.max(field)));
        }

        encode_key(KVS, WireType::LengthDelimited, &mut self.open);
        encode_varint(kv.len() as u64, &mut self.open);
        self.open.put_slice(&kv);
    }

    fn close_piece(&mut self) {
        if !self.open.is_empty() {
            self.pieces.push(std::mem::take(&mut self.open).freeze());
        }
    }

    fn encode_all(&mut self, kvs: Vec<Bytes>) {
        let mut ahead: usize = kvs.iter().map(|kv| field_bytes(kv)).sum();
        for kv in kvs {
            let field = field_bytes(&kv);
            self.encode(kv, ahead);
            ahead -= field;
        }
    }

    fn finish(mut self, reading: &RangeScan<'_>) -> EncodedRange {
        let rows = filter_and_sort(self.request, std::mem::take(&mut self.rows));
        self.encode_all(rows);
        self.close_piece();
        let encoded = self.pieces.iter().map(Bytes::len).sum();
        self.hold.shrink(self.hold.bytes().saturating_sub(encoded));

        EncodedRange {
            revision: reading.header_revision(),
            more: self.more,
            count: reading.count(),
            pieces: self.pieces,
            hold: self.hold,
        }
    }
}

impl RowSink for RangeEncoder<'_> {
    fn cost(&self, kvs: &[Bytes]) -> usize {
        if self.plain {
            kvs.iter().map(|kv| field_bytes(kv)).sum()
        } else {
            let wanted = kvs.iter().filter(|kv| matches_filters(self.request, kv));
            wanted.map(|kv| kv.len() + ROW_BYTES).sum()
        }
    }

    fn hold(&mut self) -> &mut MemoryReservation {
        &mut self.hold
    }

    fn take(&mut self, kvs: Vec<Bytes>) {
        if self.plain {
            return self.encode_all(kvs);
        }
        // Copied, as a slice would keep its neighbors in memory, too.
        let wanted = kvs.iter().filter(|kv| matches_filters(self.request, kv));
        self.rows
            .extend(wanted.map(|kv| Bytes::copy_from_slice(kv)));
    }
}

/// Key-value pairs of a range inside a transaction, decoded for its response.
struct TxnRangeDecoder<'r> {
    request: &'r pb::RangeRequest,
    rows: Vec<Bytes>,
    hold: MemoryReservation,
}

impl TxnRangeDecoder<'_> {
    fn finish(self, reading: &RangeScan<'_>) -> (pb::RangeResponse, MemoryReservation) {
        let mut rows = filter_and_sort(self.request, self.rows);
        let limit = limit_of(self.request);
        let more = !self.request.count_only && rows.len() > limit;
        rows.truncate(limit);
        if self.request.keys_only {
            rows.iter_mut().for_each(strip_value);
        }

        let header = pb::ResponseHeader {
            revision: reading.header_revision(),
            ..Default::default()
        };
        let response = pb::RangeResponse {
            header: Some(header),
            kvs: rows
                .into_iter()
                .filter_map(|kv| KeyValue::decode(kv).ok())
                .collect(),
            more,
            count: reading.count(),
        };
        (response, self.hold)
    }
}

impl RowSink for TxnRangeDecoder<'_> {
    /// Returns twice the size of the pairs, as they are copied when the response is encoded.
    fn cost(&self, kvs: &[Bytes]) -> usize {
        let wanted = kvs.iter().filter(|kv| matches_filters(self.request, kv));
        wanted.map(|kv| 2 * kv.len() + ROW_BYTES).sum()
    }

    fn hold(&mut self) -> &mut MemoryReservation {
        &mut self.hold
    }

    fn take(&mut self, kvs: Vec<Bytes>) {
        let copies = self.hold.is_large();
        let wanted = kvs
            .into_iter()
            .filter(|kv| matches_filters(self.request, kv));
        self.rows.extend(wanted.map(|kv| {
            if copies {
                Bytes::copy_from_slice(&kv)
            } else {
                kv
            }
        }));
    }
}
