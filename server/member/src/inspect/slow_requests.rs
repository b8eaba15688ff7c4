//! The last requests that took long, for the console.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kvorum_console_api::{ByteString, SlowRequest};

use crate::handle::MemberHandle;
use crate::net::client_origin::ClientOrigin;

/// Shorter requests are not kept. (etcd: --warning-apply-duration)
pub const SLOW_REQUEST: Duration = Duration::from_millis(100);
/// Bytes of a key that are kept.
const KEY_BYTES: usize = 512;
/// Number of requests that are kept.
const KEPT: usize = 200;

/// Request that was answered.
#[derive(Debug)]
pub struct AnsweredRequest {
    /// Method of the API, such as `Put`.
    pub method: &'static str,
    /// First key that it names, and the end of the range; both may be empty.
    pub range: (Bytes, Bytes),
    /// Client that sent it.
    pub client: ClientOrigin,
    /// Time of its arrival.
    pub arrived: Instant,
    /// The request went through the log.
    pub is_write: bool,
    /// The error, if it failed.
    pub error: Option<String>,
}

fn start(key: &[u8]) -> ByteString {
    ByteString::new(key.get(..KEY_BYTES).unwrap_or(key))
}

impl MemberHandle {
    /// Keeps a request that took long and is answered now.
    pub fn record_slow_request(&self, request: AnsweredRequest) {
        let answered = Instant::now();
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let (key, range_end) = &request.range;
        let commits = self.shared.recent_commits.lock();

        // A failed write may be in any batch, or in none.
        let stages = (request.is_write && request.error.is_none())
            .then(|| commits.stages(request.arrived, answered));
        drop(commits);

        let slow = SlowRequest {
            unix_ms: u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or_default(),
            method: request.method.to_owned(),
            key: start(key),
            range_end: (!range_end.is_empty()).then(|| start(range_end)),
            client: kvorum_console_api::ClientOrigin {
                address: request.client.address_text(),
                user: request.client.user,
                user_agent: request.client.user_agent,
            },
            took_ms: (answered - request.arrived).as_secs_f64() * 1000.0,
            stages: stages.flatten(),
            error: request.error,
        };

        let mut kept = self.shared.slow_requests.lock();
        if kept.len() == KEPT {
            kept.pop_front();
        }

        kept.push_back(slow);
    }

    /// Returns the last requests that took long, newest first.
    #[must_use]
    pub fn slow_requests(&self) -> Vec<SlowRequest> {
        let kept = self.shared.slow_requests.lock();
        kept.iter().rev().cloned().collect()
    }
}
