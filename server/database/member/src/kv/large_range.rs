//! Range requests of any size. Small ranges are served directly, large ones page by page with memory from the pool.
//!
//! A large response is encoded while it is read, into chunks that are freed as they are sent, so that it needs little
//! more memory than its own size. Only results that must be sorted are collected first.

use std::time::Instant;

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, required_permissions};
use kvorum_core::backend::BackendError;
use kvorum_core::command_result::{CommandResult, DeferredRead, PartialResult, RangeResult};
use kvorum_core::mvcc::range::{
    PAGE_KEYS, RangeRow, decode_pairs, fetch, filter_and_sort, is_unsorted, matches_filters,
    strip_value,
};
use kvorum_core::mvcc::response::{ROW_BYTES, Slot, slots};
use kvorum_core::mvcc::{RangeScan, ReadError, ReadTxn, txn, validate, write_cost};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use pb::response_op::Response;
use tokio::task::coop::consume_budget;

use crate::handle::MemberHandle;
use crate::kv::health_key::is_connection_test;
use crate::kv::pair_encoder::{PairEncoder, field_bytes};
use crate::state::memory::meter::ResponseMeter;
use crate::state::memory::pool::{MemoryReservation, REPLY_FREE_BYTES};
use crate::state::turns::FULL_TURN;

/// Limits of a batch. It is loaded before its memory is reserved, and may exceed the size by one key-value pair.
const BATCH_ROWS: usize = 500;
const BATCH_BYTES: usize = 256 * 1024;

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
    /// Whether the range has more keys than the limit.
    pub more: bool,
    /// Number of keys in the range.
    pub count: i64,
    /// Encoded key-value pairs, split at any byte.
    pub chunks: Vec<Bytes>,
}

impl MemberHandle {
    /// Returns a range of any size, linearizable unless the request is `serializable`. Adds the memory for the
    /// response to `reservation`.
    ///
    /// # Errors
    /// Returns an error if the request is invalid, the caller may not read the range, the read barrier fails, or no
    /// memory is available.
    pub async fn range_any_size(
        &self,
        caller: &AuthInfo,
        request: pb::RangeRequest,
        reservation: &mut MemoryReservation,
    ) -> Result<RangeOutput, Error> {
        validate::range(&request)?;
        if !request.serializable {
            self.read_barrier().await?;
        }

        let permit = match self.begin_read(caller, || required_permissions::range(&request)) {
            Err(Error::PermissionDenied) if is_connection_test(caller, &request) => {
                // Boxed to keep the futures of other reads small.
                let result = Box::pin(self.read_absent_health_key()).await;
                return result.map(RangeOutput::Small);
            }
            permit => permit?,
        };
        let start = Instant::now();
        let mut meter = ResponseMeter::new(reservation);
        let result = loop {
            let result = self.range_once(&request, &mut meter).await;
            if let Some(result) = meter.end_pass(result, request.revision <= 0).await {
                break result;
            }
        };

        let elapsed = start.elapsed();
        self.shared
            .telemetry
            .metrics()
            .record_range(elapsed, result.is_ok());
        self.shared.telemetry.metrics().apply.count_if_slow(elapsed);
        self.finish_read(caller, permit, || required_permissions::range(&request))?;
        result
    }

    async fn range_once(
        &self,
        request: &pb::RangeRequest,
        meter: &mut ResponseMeter<'_>,
    ) -> Result<RangeOutput, Error> {
        let (mut scan, more) = {
            let store = self.shared.store.read();
            let mut scan = RangeScan::new(&store, request)?;
            let more = scan.page(&store)?;
            (scan, more)
        };
        if !more {
            let records = self.shared.store.cached_records();
            self.check_missing_record(scan.revision(), scan.load_single_row(&*records))?;
            if is_small(scan.rows()) {
                return Ok(RangeOutput::Small(self.finish(scan, &records)?));
            }
        }

        // Boxed to keep the futures of small reads small, as those return above.
        Box::pin(self.range_large(request, scan, more, meter)).await
    }

    async fn range_large(
        &self,
        request: &pb::RangeRequest,
        mut scan: RangeScan<'_>,
        mut more: bool,
        meter: &mut ResponseMeter<'_>,
    ) -> Result<RangeOutput, Error> {
        let mut sink = RangeEncoder::new(request);
        loop {
            let rows = scan.take_rows();
            self.fetch_rows(&rows, scan.revision(), &mut sink, meter)
                .await?;
            if !more {
                return Ok(RangeOutput::Large(sink.finish(&scan)));
            }
            tokio::task::yield_now().await;
            more = scan.page(&self.shared.store.read())?;
        }
    }

    /// Passes the key-value pairs of `rows` to the sink in batches, and counts the memory of each.
    async fn fetch_rows(
        &self,
        rows: &[RangeRow],
        at: i64,
        sink: &mut impl RowSink,
        meter: &mut ResponseMeter<'_>,
    ) -> Result<(), Error> {
        let records = self.shared.store.cached_records();
        let mut rest = rows;
        while !rest.is_empty() {
            let batch = &rest[..rest.len().min(BATCH_ROWS)];
            let kvs = self.check_missing_record(at, fetch(batch, &*records, BATCH_BYTES))?;
            rest = &rest[kvs.len()..];
            sink.push(kvs, meter)?;

            // A full batch takes as long as dozens of small requests, so let those go first.
            if !rest.is_empty() {
                tokio::task::yield_now().await;
            }
        }

        Ok(())
    }

    /// Interprets a missing record. That is expected after a compaction past the read revision, or after a snapshot has
    /// replaced the state. Otherwise the state store has lost the record, and the member stops.
    pub(crate) fn check_missing_record<T>(
        &self,
        at: i64,
        result: Result<T, ReadError>,
    ) -> Result<T, Error> {
        match result {
            Err(ReadError::Rejected(Error::Compacted))
                if self.shared.store.read().compacted() <= at =>
            {
                if self.shared.store.was_recently_replaced() {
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
        reservation: &mut MemoryReservation,
    ) -> Result<pb::TxnResponse, Error> {
        if !txn::is_serializable(request) {
            // Clients treat every transaction as a write when they decide on a retry.
            self.read_barrier().await.map_err(|error| match error {
                Error::NoLeader => Error::NotExecuted,
                other => other,
            })?;
        }

        let permit = self.begin_read(caller, || required_permissions::txn(request))?;
        let start = Instant::now();
        let is_complex = write_cost::is_complex(request);
        let account = reservation.account();
        let mut meter = ResponseMeter::new(reservation);
        let result = loop {
            // The compares hold the lock of the store, for which all writes wait.
            let turn = if is_complex {
                Some(Box::pin(self.shared.turns.take(caller, account, FULL_TURN)).await)
            } else {
                None
            };
            let read_txn = ReadTxn::new(&self.shared.store.read(), request);
            drop(turn);

            let result = Box::pin(self.read_txn_once(read_txn, &mut meter)).await;
            // An explicitly requested revision is rejected at the start of the next pass.
            if let Some(result) = meter.end_pass(result, true).await {
                break result;
            }
        };

        let metrics = self.shared.telemetry.metrics();
        metrics.apply.count_if_slow(start.elapsed());
        self.finish_read(caller, permit, || required_permissions::txn(request))?;
        result
    }

    async fn read_txn_once(
        &self,
        read_txn: Result<ReadTxn<'_>, ReadError>,
        meter: &mut ResponseMeter<'_>,
    ) -> Result<pb::TxnResponse, Error> {
        let read_txn = self.read_result(read_txn)?;

        let mut responses = Vec::new();
        for (range, scan) in read_txn.range_scans() {
            let response = self.decoded_range(range, scan, meter).await?;
            let response = Some(Response::ResponseRange(response));
            responses.push(pb::ResponseOp { response });
        }

        let response = pb::TxnResponse {
            header: Some(self.header(read_txn.revision)),
            succeeded: read_txn.succeeded,
            responses,
        };
        if !meter.is_measuring() {
            self.shared.telemetry.metrics().read_txn(&read_txn.ops);
        }
        Ok(response)
    }

    /// Reads a range for the response to a transaction.
    async fn decoded_range(
        &self,
        request: &pb::RangeRequest,
        mut scan: RangeScan<'_>,
        meter: &mut ResponseMeter<'_>,
    ) -> Result<pb::RangeResponse, Error> {
        let mut sink = TxnRangeDecoder::new(request);
        loop {
            consume_budget().await;
            let more = scan.page(&self.shared.store.read())?;
            let rows = scan.take_rows();
            self.fetch_rows(&rows, scan.revision(), &mut sink, meter)
                .await?;
            if !more {
                return Ok(sink.finish(&scan, meter));
            }
            tokio::task::yield_now().await;
        }
    }

    /// Completes the response to a write that has been applied.
    ///
    /// # Errors
    /// Returns `ResponseOmitted` whatever the cause, because a client would retry the write after other errors.
    pub(crate) async fn complete(
        &self,
        partial: PartialResult,
        reservation: &mut MemoryReservation,
    ) -> Result<CommandResult, Error> {
        let mut meter = ResponseMeter::new(reservation);
        loop {
            let result = self.complete_once(&partial, &mut meter).await;
            if let Some(result) = meter.end_pass(result, false).await {
                return result.map_err(|_| Error::ResponseOmitted);
            }
        }
    }

    async fn complete_once(
        &self,
        partial: &PartialResult,
        meter: &mut ResponseMeter<'_>,
    ) -> Result<CommandResult, Error> {
        let mut result = partial.result.clone();
        for (slot, read) in slots(&mut result).into_iter().zip(&partial.reads) {
            if let Some(read) = read {
                self.fill(slot, read, meter).await?;
            }
        }
        Ok(result)
    }

    async fn fill(
        &self,
        slot: Slot<'_>,
        read: &DeferredRead,
        meter: &mut ResponseMeter<'_>,
    ) -> Result<(), Error> {
        match (slot, read) {
            (Slot::Range(response), DeferredRead::Range(request, end)) => {
                let scan = RangeScan::before(request, *end);
                *response = self.decoded_range(request, scan, meter).await?;
            }
            (slot, DeferredRead::Previous(revisions)) => {
                // Any compaction after the oldest of them may have removed one.
                let oldest = revisions.iter().min().map_or(0, |at| at.main);
                let unfiltered = pb::RangeRequest::default();
                let mut sink = TxnRangeDecoder::new(&unfiltered);

                for page in revisions.chunks(PAGE_KEYS) {
                    let mut rows: Vec<_> = page.iter().copied().map(RangeRow::at).collect();
                    self.load_from_cache(&mut rows);
                    self.fetch_rows(&rows, oldest, &mut sink, meter).await?;
                }
                slot.set_pairs(decode_pairs(sink.sorted.rows));
            }
            (_, DeferredRead::Range(..)) => unreachable!("each read belongs to a slot of its kind"),
        }
        Ok(())
    }

    fn load_from_cache(&self, rows: &mut [RangeRow]) {
        let store = self.shared.store.read();
        rows.iter_mut().for_each(|row| row.load_from_cache(&store));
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
    /// Counts the memory of the pairs, and keeps them unless the pass only measures.
    fn push(&mut self, kvs: Vec<Bytes>, meter: &mut ResponseMeter<'_>) -> Result<(), Error>;
}

/// Returns `true` if the values are needed for the response or for its order.
fn needs_values(request: &pb::RangeRequest) -> bool {
    !request.keys_only || request.sort_target == SortTarget::Value as i32
}

fn limit_of(request: &pb::RangeRequest) -> usize {
    let limit = usize::try_from(request.limit).ok().filter(|l| *l > 0);
    limit.unwrap_or(usize::MAX)
}

/// Pairs that are collected to be sorted. With a limit, it keeps only those that can still be in the result, so a page
/// needs little memory in any order.
#[derive(Default)]
struct SortBuffer {
    rows: Vec<Bytes>,
    /// Number and memory of all pairs so far, also in a pass that only measures.
    seen_rows: usize,
    seen_bytes: usize,
    largest_bytes: usize,
    /// Memory that was added to the meter.
    counted_bytes: usize,
}

impl SortBuffer {
    /// Adds pairs that follow the earlier ones in key order. Each needs `copies` times its size.
    fn extend(
        &mut self,
        request: &pb::RangeRequest,
        mut kvs: Vec<Bytes>,
        copies: usize,
        meter: &mut ResponseMeter<'_>,
    ) -> Result<(), Error> {
        // One row beyond the limit shows that there are more. Twice that many let the sorts be rare.
        let needed_rows = limit_of(request).saturating_add(1);
        let rows_max = needed_rows.saturating_mul(2);

        for kv in &kvs {
            let bytes = row_bytes(kv, copies);
            self.seen_rows += 1;
            self.seen_bytes += bytes;
            self.largest_bytes = self.largest_bytes.max(bytes);
        }
        let bytes = self
            .seen_bytes
            .min(self.largest_bytes.saturating_mul(rows_max));
        meter.add(bytes - self.counted_bytes)?;
        self.counted_bytes = bytes;
        if meter.is_measuring() {
            return Ok(());
        }

        if meter.reservation().is_large() || self.seen_rows > rows_max {
            // Copy, because a slice would keep the entire underlying buffer alive.
            self.rows
                .extend(kvs.iter().map(|kv| Bytes::copy_from_slice(kv)));
        } else {
            self.rows.append(&mut kvs);
        }

        if self.rows.len() > rows_max {
            self.rows = filter_and_sort(request, std::mem::take(&mut self.rows));
            self.rows.truncate(needed_rows);
            // The next sort expects rows that it considers equal in key order. Only this order has changed that.
            if (request.sort_target(), request.sort_order())
                == (SortTarget::Key, SortOrder::Descend)
            {
                self.rows.reverse();
            }
        }
        Ok(())
    }
}

fn row_bytes(kv: &[u8], copies: usize) -> usize {
    copies * kv.len() + ROW_BYTES
}

/// Builds a response's key-value pairs: encodes them immediately, or collects them if they must be sorted.
struct RangeEncoder<'r> {
    request: &'r pb::RangeRequest,
    is_unsorted: bool,
    /// Number of pairs that may still be encoded.
    remaining: usize,
    more: bool,
    sorted: SortBuffer,
    encoder: PairEncoder,
}

impl<'r> RangeEncoder<'r> {
    fn new(request: &'r pb::RangeRequest) -> Self {
        Self {
            request,
            is_unsorted: is_unsorted(request),
            remaining: limit_of(request),
            more: false,
            sorted: SortBuffer::default(),
            encoder: PairEncoder::default(),
        }
    }

    fn encode_all(&mut self, mut kvs: Vec<Bytes>) {
        self.more |= kvs.len() > self.remaining && !self.request.count_only;
        kvs.truncate(self.remaining);
        self.remaining -= kvs.len();

        if self.request.keys_only && needs_values(self.request) {
            kvs.iter_mut().for_each(strip_value);
        }
        self.encoder.extend(kvs);
    }

    fn finish(mut self, scan: &RangeScan<'_>) -> EncodedRange {
        let rows = filter_and_sort(self.request, std::mem::take(&mut self.sorted.rows));
        self.encode_all(rows);

        EncodedRange {
            revision: scan.header_revision(),
            more: self.more,
            count: scan.count(),
            chunks: self.encoder.finish(),
        }
    }
}

impl RowSink for RangeEncoder<'_> {
    fn push(&mut self, mut kvs: Vec<Bytes>, meter: &mut ResponseMeter<'_>) -> Result<(), Error> {
        if !self.is_unsorted {
            kvs.retain(|kv| matches_filters(self.request, kv));
        }
        if !needs_values(self.request) {
            kvs.iter_mut().for_each(strip_value);
        }

        let copies = meter.reservation().response_copies();
        if !self.is_unsorted {
            return self.sorted.extend(self.request, kvs, copies, meter);
        }

        let encoded_bytes: usize = kvs.iter().map(|kv| field_bytes(kv)).sum();
        meter.add(encoded_bytes * copies)?;
        if !meter.is_measuring() {
            self.encode_all(kvs);
        }
        Ok(())
    }
}

/// Key-value pairs of a range inside a transaction, decoded for its response.
struct TxnRangeDecoder<'r> {
    request: &'r pb::RangeRequest,
    sorted: SortBuffer,
}

/// Returns the memory for each byte of a decoded response: at least two, as it is copied when it is encoded.
fn decoded_copies(meter: &ResponseMeter<'_>) -> usize {
    meter.reservation().response_copies().max(2)
}

impl<'r> TxnRangeDecoder<'r> {
    fn new(request: &'r pb::RangeRequest) -> Self {
        Self {
            request,
            sorted: SortBuffer::default(),
        }
    }

    fn finish(self, scan: &RangeScan<'_>, meter: &mut ResponseMeter<'_>) -> pb::RangeResponse {
        let sorted = self.sorted;
        let mut rows = filter_and_sort(self.request, sorted.rows);
        let limit = limit_of(self.request);
        let more = !self.request.count_only && rows.len() > limit;
        rows.truncate(limit);
        if self.request.keys_only && needs_values(self.request) {
            rows.iter_mut().for_each(strip_value);
        }

        let kept_bytes = if meter.is_measuring() {
            sorted.seen_bytes / sorted.seen_rows.max(1) * sorted.seen_rows.min(limit)
        } else {
            let copies = decoded_copies(meter);
            rows.iter().map(|kv| row_bytes(kv, copies)).sum()
        };
        meter.subtract(sorted.counted_bytes - kept_bytes);

        let header = pb::ResponseHeader {
            revision: scan.header_revision(),
            ..Default::default()
        };
        pb::RangeResponse {
            header: Some(header),
            kvs: decode_pairs(rows),
            more,
            count: scan.count(),
        }
    }
}

impl RowSink for TxnRangeDecoder<'_> {
    fn push(&mut self, mut kvs: Vec<Bytes>, meter: &mut ResponseMeter<'_>) -> Result<(), Error> {
        kvs.retain(|kv| matches_filters(self.request, kv));
        if !needs_values(self.request) {
            kvs.iter_mut().for_each(strip_value);
        }

        self.sorted
            .extend(self.request, kvs, decoded_copies(meter), meter)
    }
}
