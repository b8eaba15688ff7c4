//! Clients and key prefixes with the most requests and bytes.

use serde::{Deserialize, Serialize};

use super::Rate;
use crate::{ByteString, ClientOrigin};

/// Response of `GetTraffic`: the busiest clients and prefixes of the cluster, most bytes first.
///
/// Members keep only their busiest entries, so the rates of small ones are lower bounds. What the entries lack of `total`
/// belongs to those, and to the others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TrafficReport {
    /// Traffic of all clients, including those that are not listed.
    pub total: TrafficRates,
    /// Busiest clients. Connections with the same address, user and user agent count as one.
    pub clients: Vec<TrafficEntry>,
    /// Busiest prefixes. Watch events count for their client only.
    pub prefixes: Vec<TrafficEntry>,
    /// Names of the members that did not respond.
    pub unreachable_members: Vec<String>,
    /// Part of `total` whose clients and prefixes are unknown, because their member was restarted or removed, or did not respond.
    pub unattributed: TrafficRates,
    /// Names of those members.
    pub unattributed_members: Vec<String>,
    /// Part of the requested span that any member has statistics for, in seconds. All rates are averages over it.
    pub covered_s: f64,
}

/// Traffic of one client or prefix.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TrafficEntry {
    /// The client. For a prefix, the client that sent its largest call.
    pub client: ClientOrigin,
    /// The first two segments of the key. For a client, those of its largest call; `None` if that had no key.
    pub prefix: Option<ByteString>,
    /// RPC method of the largest call, such as `Range`.
    pub method: String,
    /// Size of the largest call, request plus response, in bytes.
    pub largest_bytes: u64,
    /// Averages over the covered time.
    pub rates: TrafficRates,
}

/// Averages per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TrafficRates {
    /// Requests, including the messages that clients send on streams.
    pub requests_per_s: f64,
    /// Failed requests.
    pub errors_per_s: f64,
    /// Message bytes from clients.
    pub received_bytes_per_s: f64,
    /// Message bytes to clients.
    pub sent_bytes_per_s: f64,
}

impl TrafficRates {
    /// Returns the bytes per second in both directions.
    #[must_use]
    pub fn bytes_per_s(&self) -> f64 {
        self.received_bytes_per_s + self.sent_bytes_per_s
    }

    /// Converts averages over `own_s` seconds into their share of the averages over `covered_s` seconds.
    fn spread(&mut self, own_s: f64, covered_s: f64) {
        let whole = Rate::from_average(0.0, covered_s);
        for per_s in [
            &mut self.requests_per_s,
            &mut self.errors_per_s,
            &mut self.received_bytes_per_s,
            &mut self.sent_bytes_per_s,
        ] {
            let rate = Rate::from_average(*per_s, own_s).alongside(whole);
            *per_s = rate.per_s().unwrap_or(0.0);
        }
    }

    fn add(&mut self, other: &Self) {
        self.requests_per_s += other.requests_per_s;
        self.errors_per_s += other.errors_per_s;
        self.received_bytes_per_s += other.received_bytes_per_s;
        self.sent_bytes_per_s += other.sent_bytes_per_s;
    }
}

impl TrafficReport {
    /// Longest recorded span, in seconds.
    pub const SPAN_MAX_S: u64 = 3600;
    /// Number of entries that are listed for their bytes, and again for their requests.
    pub const LISTED: usize = 20;

    /// Returns the part of the total that is neither in these `entries` nor unattributed.
    #[must_use]
    pub fn rest(&self, entries: &[TrafficEntry]) -> TrafficRates {
        let mut listed = self.unattributed;
        for entry in entries {
            listed.add(&entry.rates);
        }

        // Sums in another order differ in their last digits.
        let rest = |total: f64, listed: f64| {
            Some(total - listed)
                .filter(|rest| *rest > total * 1e-9)
                .unwrap_or(0.0)
        };
        let total = self.total;
        TrafficRates {
            requests_per_s: rest(total.requests_per_s, listed.requests_per_s),
            errors_per_s: rest(total.errors_per_s, listed.errors_per_s),
            received_bytes_per_s: rest(total.received_bytes_per_s, listed.received_bytes_per_s),
            sent_bytes_per_s: rest(total.sent_bytes_per_s, listed.sent_bytes_per_s),
        }
    }

    /// Adds traffic of a member that is in none of the reports. `rates` are averages over the covered time.
    pub fn add_unattributed(&mut self, member_name: String, rates: &TrafficRates) {
        self.total.add(rates);
        self.unattributed.add(rates);
        self.unattributed_members.push(member_name);
    }

    /// Adds up the reports of several threads or members, and keeps the busiest entries.
    #[must_use]
    pub fn sum(reports: impl IntoIterator<Item = Self>) -> Self {
        let reports = Vec::from_iter(reports);
        let times = reports.iter().map(|report| report.covered_s);
        let mut sum = Self {
            covered_s: times.fold(0.0, f64::max),
            ..Self::default()
        };

        for mut report in reports {
            let entries = report.clients.iter_mut().chain(&mut report.prefixes);
            let rates = entries.map(|entry| &mut entry.rates);
            for rates in rates.chain([&mut report.total]) {
                rates.spread(report.covered_s, sum.covered_s);
            }

            sum.total.add(&report.total);
            sum.clients.extend(report.clients);
            sum.prefixes.extend(report.prefixes);
        }

        Self {
            clients: busiest(sum.clients, |entry| entry.client.clone()),
            prefixes: busiest(sum.prefixes, |entry| {
                entry.prefix.as_ref().map(ByteString::bytes)
            }),
            ..sum
        }
    }
}

/// Merges the entries with the same `subject`, and returns those with the most bytes or the most requests.
fn busiest<K: Ord>(
    mut entries: Vec<TrafficEntry>,
    subject: fn(&TrafficEntry) -> K,
) -> Vec<TrafficEntry> {
    // The entry with the largest call comes first, and absorbs the others.
    entries.sort_by_cached_key(|entry| (subject(entry), std::cmp::Reverse(entry.largest_bytes)));
    entries.dedup_by(|next, first| {
        let is_same = subject(next) == subject(first);
        if is_same {
            first.rates.add(&next.rates);
        }
        is_same
    });

    let by_bytes = |a: &TrafficEntry, b: &TrafficEntry| {
        b.rates.bytes_per_s().total_cmp(&a.rates.bytes_per_s())
    };
    entries.sort_by(by_bytes);
    if let Some(rest) = entries.get_mut(TrafficReport::LISTED..) {
        rest.sort_by(|a, b| b.rates.requests_per_s.total_cmp(&a.rates.requests_per_s));
    }

    entries.truncate(2 * TrafficReport::LISTED);
    entries.sort_by(by_bytes);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_member_counts_for_the_time_that_it_covers() {
        let report = |prefix: &str, requests_per_s, covered_s| {
            let rates = TrafficRates {
                requests_per_s,
                sent_bytes_per_s: requests_per_s,
                ..TrafficRates::default()
            };
            let entry = TrafficEntry {
                prefix: Some(ByteString::new(prefix.as_bytes())),
                rates,
                ..TrafficEntry::default()
            };
            TrafficReport {
                total: rates,
                prefixes: vec![entry],
                covered_s,
                ..TrafficReport::default()
            }
        };

        let sum = TrafficReport::sum([report("a/", 10.0, 600.0), report("b/", 60.0, 10.0)]);

        let rates = sum.prefixes.iter().map(|entry| entry.rates.requests_per_s);
        assert_eq!(Vec::from_iter(rates), [10.0, 1.0]);
        assert_eq!((sum.total.requests_per_s, sum.covered_s), (11.0, 600.0));
    }
}
