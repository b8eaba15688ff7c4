//! Attributes the messages of a stream to their client, for the console's Clients page.

use std::time::Instant;

use bytes::Bytes;
use kvorum_member::AuthInfo;
use kvorum_telemetry::ClientOrigin;
use kvorum_telemetry::clients::{TrafficRecorder, TrafficSample};

/// Counts the messages of one stream.
pub(crate) struct StreamTraffic {
    pub(crate) recorder: TrafficRecorder,
    pub(crate) client: ClientOrigin,
    pub(crate) method: &'static str,
    /// Key of the request, for a stream that has only one.
    pub(crate) key: Option<Bytes>,
}

impl StreamTraffic {
    /// Attributes further messages to the authenticated user.
    pub(crate) fn set_user(&mut self, auth_info: &AuthInfo) {
        self.client = std::mem::take(&mut self.client).with_user(auth_info);
    }

    pub(crate) fn record(&self, requests: u64, received_bytes: usize, sent_bytes: usize) {
        let sample = TrafficSample {
            address: self.client.address,
            user: &self.client.user,
            user_agent: self.client.user_agent.as_bytes(),
            method: self.method,
            key: self.key.as_deref(),
            requests,
            failed: false,
            received_bytes,
            sent_bytes,
        };
        self.recorder.record(&sample, Instant::now());
    }
}
