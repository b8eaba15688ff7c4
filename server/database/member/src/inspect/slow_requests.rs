//! Log of recent slow requests.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kvorum_admin_api::{ByteString, SlowRequest};

use crate::handle::MemberHandle;
use crate::inspect::inspector::Inspector;
use crate::net::client_origin::ClientOrigin;

/// Latency from which a request counts as slow. (etcd: --warning-apply-duration)
pub const SLOW_REQUEST: Duration = Duration::from_millis(100);
/// Key size limit, in bytes.
const KEY_BYTES: usize = 512;
/// Number of requests to keep.
const CAPACITY: usize = 200;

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
    /// Whether the request went through the Raft log.
    pub is_write: bool,
    /// The error, if it failed.
    pub error: Option<String>,
}

fn key_prefix(key: &[u8]) -> ByteString {
    ByteString::new(key.get(..KEY_BYTES).unwrap_or(key))
}

impl MemberHandle {
    /// Records a slow request that has just completed.
    pub fn record_slow_request(&self, request: CompletedRequest) {
        let completed = Instant::now();
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let (key, range_end) = &request.range;
        let commits = self.shared.recent_commits.lock();

        // A failed write may be in any batch, or in none.
        let stages = (request.is_write && request.error.is_none())
            .then(|| commits.stages(request.arrived, completed));
        drop(commits);

        let slow = SlowRequest {
            unix_ms: u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or_default(),
            method: request.method.to_owned(),
            key: key_prefix(key),
            range_end: (!range_end.is_empty()).then(|| key_prefix(range_end)),
            client: kvorum_admin_api::ClientOrigin {
                address: request.client.address_text(),
                user: request.client.user,
                user_agent: request.client.user_agent,
            },
            duration_ms: (completed - request.arrived).as_secs_f64() * 1000.0,
            stages: stages.flatten(),
            error: request.error,
        };

        let mut requests = self.shared.slow_requests.lock();
        if requests.len() == CAPACITY {
            requests.pop_front();
        }

        requests.push_back(slow);
    }
}

impl Inspector {
    /// Returns recent slow requests, newest first.
    #[must_use]
    pub fn slow_requests(&self) -> Vec<SlowRequest> {
        let requests = self.handle.shared.slow_requests.lock();
        requests.iter().rev().cloned().collect()
    }
}
