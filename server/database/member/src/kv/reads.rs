//! Range requests, executed on the caller's thread over the shared store, one page at a time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, required_permissions};
use kvorum_core::backend::RecordReader;
use kvorum_core::command_result::RangeResult;
use kvorum_core::mvcc::{RangeScan, ReadError, validate};
use kvorum_proto::etcdserverpb as pb;

use crate::auth::request_credentials::Admission;
use crate::handle::MemberHandle;
use crate::state::replica_channel::{ReplicaRequest, ReplicaResponse, mismatched_response};

/// A ReadIndex request that takes longer than this counts as slow. etcd retries after this time.
const SLOW_READ_INDEX: Duration = Duration::from_millis(500);

impl MemberHandle {
    /// Waits until everything acknowledged before this call is visible on this member.
    ///
    /// # Errors
    /// Returns an error if no leader confirms the read index, or if this task serves an administrative request whose
    /// credentials are no longer accepted.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        // The only voter acknowledges writes after applying them, so its state is always current.
        if self.shared.is_sole_authority() {
            return Admission::confirm(self);
        }

        let metrics = self.shared.telemetry.metrics();
        let start = Instant::now();
        let response = self.call_replica(ReplicaRequest::ReadIndex).await;
        if start.elapsed() > SLOW_READ_INDEX {
            metrics.slow_read_indexes.inc();
        }

        let result = match response {
            Ok(ReplicaResponse::ReadReady) => Ok(()),
            Ok(ReplicaResponse::Rejected(error)) | Err(error) => Err(error),
            Ok(_) => mismatched_response(),
        };
        result.inspect_err(|_| metrics.read_indexes_failed.inc())?;
        Admission::confirm(self)
    }

    /// Returns a range of moderate size, linearizable unless the request is `serializable`. The response needs no
    /// memory reservation: use `range_any_size` where clients choose the size.
    ///
    /// # Errors
    /// Returns an error if the request is invalid, the caller may not read the range, or the read barrier fails.
    pub async fn range(
        &self,
        caller: &AuthInfo,
        request: pb::RangeRequest,
    ) -> Result<RangeResult, Error> {
        validate::range(&request)?;
        if !request.serializable {
            self.read_barrier().await?;
        }

        let permit = self.begin_read(caller, || required_permissions::range(&request))?;
        let start = Instant::now();
        let result = self.read_range(&request).await;
        let elapsed = start.elapsed();
        self.shared
            .telemetry
            .metrics()
            .record_range(elapsed, result.is_ok());
        self.shared.telemetry.metrics().apply.count_if_slow(elapsed);
        self.finish_read(caller, permit, || required_permissions::range(&request))?;
        result
    }

    pub(super) async fn read_range(
        &self,
        request: &pb::RangeRequest,
    ) -> Result<RangeResult, Error> {
        let records = self.shared.store.cached_records();
        let mut scan = {
            let store = self.shared.store.read();
            let mut scan = RangeScan::new(&store, request)?;
            if !scan.page(&store)? {
                drop(store);
                return self.finish(scan, &records);
            }
            scan
        };
        while scan.page(&self.shared.store.read())? {
            tokio::task::yield_now().await;
        }

        self.finish(scan, &records)
    }

    pub(crate) fn finish(
        &self,
        scan: RangeScan<'_>,
        records: &Arc<dyn RecordReader>,
    ) -> Result<RangeResult, Error> {
        let at = scan.revision();
        self.check_missing_record(at, scan.finish(records))
    }

    pub(crate) fn read_result<T>(&self, result: Result<T, ReadError>) -> Result<T, Error> {
        result.map_err(|error| match error {
            ReadError::Rejected(error) => error,
            ReadError::Backend(error) => self.storage_failed(error),
        })
    }
}
