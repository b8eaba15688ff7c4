//! Prometheus metrics of each application: its requests, its bytes, and how much of its shares it uses.

use std::collections::BTreeSet;

use kvorum_member::MemberHandle;
use kvorum_telemetry::clients::Amounts;
use kvorum_telemetry::metrics::families::{GaugeSet, counters};
use prometheus::{IntCounterVec, Registry};

/// Number of users with series of their own.
const APPLICATIONS_MAX: usize = 100;
/// Label of the traffic of all other users, and of clients without one.
const OTHERS: &str = "(other)";

/// Names and descriptions of the counters, in the order of [`Amounts`].
const COUNTERS: [(&str, &str); 4] = [
    (
        "kvorum_application_requests_total",
        "Total number of requests of each application to this member.",
    ),
    (
        "kvorum_application_errors_total",
        "Total number of failed requests of each application to this member.",
    ),
    (
        "kvorum_application_received_bytes_total",
        "Total message bytes that this member has received from each application.",
    ),
    (
        "kvorum_application_sent_bytes_total",
        "Total message bytes that this member has sent to each application.",
    ),
];

/// The metrics whose label is an application.
pub(super) struct ApplicationMetrics {
    counters: [IntCounterVec; 4],
    /// The users that have counters. One keeps them until it is deleted.
    counted: BTreeSet<String>,
    shares: GaugeSet<2>,
}

impl ApplicationMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let mut metrics = Self {
            counters: COUNTERS.map(|(name, help)| counters(registry, name, help, &["application"])),
            counted: BTreeSet::new(),
            shares: GaugeSet::new(
                registry,
                "kvorum_application_share_used_ratio",
                "Used part of each application's share of the quota, the key index and the leases.",
                ["application", "resource"],
            ),
        };
        metrics.count(vec![(String::new(), Amounts::default())], &|_| false);
        metrics
    }

    pub(super) fn update(&mut self, member: &MemberHandle) {
        let users = member.auth().store();
        let traffic = member.telemetry().traffic().take_by_user();
        self.count(traffic, &|name| users.user(name).is_some());

        let mut shares = Vec::new();
        for user in users.restricted_users().take(APPLICATIONS_MAX) {
            // Keys that were not measured yet must not pass for none.
            let held = member.holdings(user);
            let resources = [
                held.data_bytes.map(|_| ("quota", held.quota_share)),
                held.data_bytes.map(|_| ("index", held.index_share)),
                Some(("leases", held.lease_share)),
            ];
            shares.extend(resources.into_iter().flatten().map(|(resource, share)| {
                let labels = [user, resource].map(str::to_owned);
                (labels, share.percent as f64 / 100.0)
            }));
        }
        self.shares.replace(shares);
    }

    fn count(&mut self, traffic: Vec<(String, Amounts)>, exists: &dyn Fn(&str) -> bool) {
        for deleted in self.counted.extract_if(.., |name| !exists(name)) {
            for counter in &self.counters {
                // Fails only for a series that does not exist.
                let _ = counter.remove_label_values(&[&deleted]);
            }
        }

        for (user, amounts) in traffic {
            if self.counted.len() < APPLICATIONS_MAX && user != OTHERS && exists(&user) {
                self.counted.insert(user.clone());
            }

            let label = self.counted.get(&user).map_or(OTHERS, String::as_str);
            for (counter, amount) in self.counters.iter().zip(amounts) {
                counter.with_label_values(&[label]).inc_by(amount);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus::core::Collector as _;

    use super::*;

    #[test]
    fn series_are_bounded_add_up_and_leave_with_their_user() {
        let mut metrics = ApplicationMetrics::new(&Registry::new());
        let series =
            |metrics: &ApplicationMetrics| metrics.counters[0].collect()[0].get_metric().len();

        let traffic = (0..1000).map(|number| (format!("app-{number}"), [1, 0, 0, 0]));
        metrics.count(traffic.collect(), &|_| true);
        assert_eq!(series(&metrics), APPLICATIONS_MAX + 1);
        assert_eq!(metrics.counters[0].with_label_values(&[OTHERS]).get(), 900);

        metrics.count(Vec::new(), &|name| name == "app-1");
        assert_eq!(series(&metrics), 2);
    }
}
