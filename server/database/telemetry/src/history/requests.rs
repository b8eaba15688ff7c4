//! Counters of client requests for the metrics history.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_admin_api::{RequestRates, STATUS_CODE_NAMES};

use crate::history::interval::SecondTotals;
use crate::metrics::latency::LatencyHistogram;

/// Type of a client request, in the order of [`RequestRates`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestType {
    /// `Range` or `RangeStream`.
    Range,
    /// `Put`.
    Put,
    /// `DeleteRange`.
    Delete,
    /// `Txn`.
    Txn,
    /// Request of the lease service.
    Lease,
    /// Request on a watch stream.
    Watch,
    /// Any other request.
    Other,
}

/// Client requests of one I/O thread since the last sample. Only the sampler shares them, so there is no contention.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct RequestCounters {
    succeeded: [AtomicU64; RequestRates::NAMES.len()],
    failed: [AtomicU64; STATUS_CODE_NAMES.len()],
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    read_latency: LatencyHistogram,
}

impl RequestCounters {
    /// Counts a successful request.
    pub fn count_success(&self, request_type: RequestType) {
        if let Some(counter) = self.succeeded.get(request_type as usize) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a request that failed with this gRPC status code.
    pub fn count_failure(&self, code: usize) {
        if let Some(counter) = self.failed.get(code) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts message bytes from a client.
    pub fn count_received(&self, bytes: u64) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts message bytes to a client.
    pub fn count_sent(&self, bytes: u64) {
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records the latency of a successful read.
    pub fn record_read(&self, latency: Duration) {
        self.read_latency.record(latency);
    }

    /// Adds the counts to a sample and resets them.
    pub(crate) fn drain_into(&self, second: &mut SecondTotals) {
        let totals = second
            .requests
            .iter_mut()
            .chain(&mut second.errors)
            .chain(&mut second.client_bytes);
        let counters = self
            .succeeded
            .iter()
            .chain(&self.failed)
            .chain([&self.received_bytes, &self.sent_bytes]);
        for (total, counter) in totals.zip(counters) {
            *total += counter.swap(0, Ordering::Relaxed);
        }

        second.read.add(&self.read_latency.take());
    }
}
