//! Log of recent slow requests.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_admin_api::{ByteString, SlowRequest};
use kvorum_types::Timestamp;
use parking_lot::Mutex;

use crate::clients::origin::ClientOrigin;
use crate::metrics::commit_timeline::CommitMetrics;

/// Latency from which a request counts as slow. (etcd: --warning-apply-duration)
pub const SLOW_REQUEST: Duration = Duration::from_millis(100);
/// Key size limit, in bytes.
const KEY_BYTES: usize = 512;
/// Number of reads to keep, and again of writes.
const CAPACITY: usize = 100;

/// Time for which the slowest requests outlast newer ones.
const RETENTION: Duration = Duration::from_hours(24);

/// Completed request.
#[derive(Debug)]
pub struct CompletedRequest {
    /// RPC method, such as `Put`.
    pub method: &'static str,
    /// First key and range end; both may be empty.
    pub range: (Bytes, Bytes),
    /// Client that sent it.
    pub client: ClientOrigin,
    /// Arrival time.
    pub arrived: Instant,
    /// Size of the request and of its response together, in bytes.
    pub bytes: usize,
    /// Whether the request went through the Raft log.
    pub is_write: bool,
    /// The error, if it failed.
    pub error: Option<String>,
}

/// Makes room for a request. The newer half stays, and of the older one the slowest, which explain the peaks in the charts.
fn evict(requests: &mut VecDeque<SlowRequest>, now: Timestamp) {
    let is_expired = |oldest: &SlowRequest| oldest.unix_ms < (now - RETENTION).unsigned_ms();
    let candidates = if requests.front().is_some_and(is_expired) {
        1
    } else {
        CAPACITY / 2
    };

    let older = requests.iter().take(candidates).enumerate();
    if let Some((fastest, _)) = older.min_by(|a, b| a.1.duration_ms.total_cmp(&b.1.duration_ms)) {
        requests.remove(fastest);
    }
}

fn key_prefix(key: &[u8]) -> ByteString {
    ByteString::new(key.get(..KEY_BYTES).unwrap_or(key))
}

/// The latest and the slowest reads and writes, each oldest first. A slow disk delays every write, which must not displace the reads.
#[derive(Debug, Default)]
pub(crate) struct SlowRequests(Mutex<[VecDeque<SlowRequest>; 2]>);

impl SlowRequests {
    /// Records a request that has just completed.
    pub(crate) fn record(&self, request: CompletedRequest, commits: &CommitMetrics) {
        let completed = Instant::now();
        let now = Timestamp::now();
        let (key, range_end) = &request.range;

        // A failed write may be in any batch, or in none.
        let stages = (request.is_write && request.error.is_none())
            .then(|| commits.stages_of(request.arrived, completed));

        let slow = SlowRequest {
            unix_ms: now.unsigned_ms(),
            method: request.method.to_owned(),
            key: key_prefix(key),
            range_end: (!range_end.is_empty()).then(|| key_prefix(range_end)),
            client: kvorum_admin_api::ClientOrigin {
                address: request.client.address_text(),
                user: request.client.user,
                user_agent: request.client.user_agent,
            },
            duration_ms: (completed - request.arrived).as_secs_f64() * 1000.0,
            bytes: Some(request.bytes as u64),
            stages: stages.flatten(),
            error: request.error,
        };

        let mut kinds = self.0.lock();
        let requests = &mut kinds[usize::from(request.is_write)];
        if requests.len() == CAPACITY {
            evict(requests, now);
        }

        requests.push_back(slow);
    }

    /// Returns the requests, newest first.
    pub(crate) fn list(&self) -> Vec<SlowRequest> {
        let mut requests = Vec::from_iter(self.0.lock().iter().flatten().cloned());
        requests.sort_by_key(|request| request.unix_ms);
        requests.reverse();
        requests
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_slow_writes_displaces_neither_the_slowest_nor_a_read() {
        let (log, commits) = (SlowRequests::default(), CommitMetrics::default());
        let record = |method, duration: Duration| {
            let request = CompletedRequest {
                method,
                range: Default::default(),
                client: ClientOrigin::default(),
                arrived: Instant::now() - duration,
                bytes: 0,
                is_write: method != "Range",
                error: None,
            };
            log.record(request, &commits);
        };

        record("Range", SLOW_REQUEST);
        record("Txn", Duration::from_secs(10));
        (0..3 * CAPACITY).for_each(|_| record("Put", SLOW_REQUEST));

        let kept = log.list();
        assert_eq!(kept.len(), CAPACITY + 1);
        assert_eq!(kept.iter().filter(|one| one.method != "Put").count(), 2);
    }
}
