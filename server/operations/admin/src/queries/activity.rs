//! What the users do on this member.

use std::collections::BTreeMap;

use kvorum_member::MemberHandle;
use kvorum_pki::Serial;
use serde::{Deserialize, Serialize};

/// Span over which requests are averaged, in seconds.
const SPAN_S: u64 = 60;

/// Report of one member. Sent between members as JSON, so field names must stay stable.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ActivityReport {
    /// Requests per second, by user.
    pub(crate) requests_per_s: BTreeMap<String, f64>,
    /// Open watchers, by user.
    pub(crate) watchers: BTreeMap<String, u64>,
    /// Keys that had a connection in the last day, by the serial number of their first certificate.
    pub(crate) keys: BTreeMap<String, KeyActivity>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KeyActivity {
    pub(crate) connections: u64,
    pub(crate) last_used_unix_s: i64,
}

impl ActivityReport {
    pub(crate) fn of(member: &MemberHandle) -> Self {
        let mut report = Self::default();
        for entry in member.telemetry().traffic().report(SPAN_S, None).clients {
            let rate = report.requests_per_s.entry(entry.client.user).or_default();
            *rate += entry.rates.requests_per_s;
        }
        for entry in member.watches(0).clients {
            *report.watchers.entry(entry.client.user).or_default() += entry.watches;
        }

        let ca_state = member.ca_state();
        for (digest, used) in member.telemetry().key_uses().get() {
            if let Some(key) = ca_state.client_keys.get(&digest[..]) {
                let activity = KeyActivity {
                    connections: used.open,
                    last_used_unix_s: used.last_open.unix_s(),
                };
                let id = Serial::from_bytes(&key.id).to_string();
                report.keys.insert(id, activity);
            }
        }
        report
    }

    /// Adds the report of another member.
    pub(crate) fn add(&mut self, other: Self) {
        for (user, rate) in other.requests_per_s {
            *self.requests_per_s.entry(user).or_default() += rate;
        }
        for (user, watchers) in other.watchers {
            *self.watchers.entry(user).or_default() += watchers;
        }
        for (id, activity) in other.keys {
            let sum = self.keys.entry(id).or_default();
            sum.connections += activity.connections;
            sum.last_used_unix_s = sum.last_used_unix_s.max(activity.last_used_unix_s);
        }
    }
}
