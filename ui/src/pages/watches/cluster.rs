//! Cluster-wide watches, merged from the members' reports and grouped by client.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kvorum_admin_api::{
    ByteString, MemberReport, MemberResponse, WatchClient, WatchReport, WatchSummary, format,
};

use crate::text::bytes;

/// Number of watches opened per minute at which a client is flagged. Normal clients open this many only at startup.
const HIGH_CHURN_PER_MINUTE: u64 = 30;
/// Minimum interval between two samples for computing a rate.
const RATE_MS_MIN: u64 = 500;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ClusterWatches {
    pub(super) total: u64,
    pub(super) lagging: u64,
    /// Lagging clients first, then those with high watch churn.
    pub(super) clients: Vec<ClientWatches>,
    /// Name of each member that did not respond, with the reason.
    pub(super) missing: Vec<(String, String)>,
}

/// One client's watches across all members.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ClientWatches {
    pub(super) totals: WatchClient,
    /// Lagging watches first. Each member reports only its most lagging watches.
    pub(super) watches: Vec<WatchLine>,
}

/// Watch and the member that serves it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct WatchLine {
    pub(super) member_id: String,
    pub(super) member_name: String,
    pub(super) watch: WatchSummary,
    /// Rate since the previous poll, or `None` if the watch is new.
    pub(super) events_per_s: Option<f64>,
}

impl ClusterWatches {
    /// Merges the members' reports. `before` is the previous result, which is used to compute rates.
    pub(super) fn merge(reports: &[MemberReport<WatchReport>], before: Option<&Self>) -> Self {
        let clients = before.iter().flat_map(|before| &before.clients);
        let mut known: Vec<&WatchLine> = clients.flat_map(|client| &client.watches).collect();
        known.sort_by(|a, b| a.id().cmp(&b.id()));

        let mut all = Self::default();
        for member in reports {
            let report = match &member.response {
                MemberResponse::Report(report) => report,
                MemberResponse::Missing(reason) => {
                    let name = if member.member_name.is_empty() {
                        &member.member_id
                    } else {
                        &member.member_name
                    };
                    all.missing.push((name.clone(), reason.clone()));
                    continue;
                }
            };
            all.total += report.total;
            all.lagging += report.lagging;

            let first = all.clients.len();
            let clients = report.clients.iter().cloned();
            all.clients.extend(clients.map(|totals| ClientWatches {
                totals,
                watches: Vec::new(),
            }));

            for watch in &report.watches {
                let mut line = WatchLine {
                    member_id: member.member_id.clone(),
                    member_name: member.member_name.clone(),
                    watch: watch.clone(),
                    events_per_s: None,
                };
                let found = known.binary_search_by(|known_line| known_line.id().cmp(&line.id()));
                let before = found.ok().and_then(|index| known.get(index));
                line.events_per_s = before.and_then(|before| line.rate(before));
                if let Some(client) = all.clients.get_mut(first + watch.client) {
                    client.watches.push(line);
                }
            }
        }

        all.join_clients();
        all
    }

    /// Merges the entries of clients that have watches on several members, then sorts clients and watches.
    fn join_clients(&mut self) {
        self.clients
            .sort_by(|a, b| a.totals.client.cmp(&b.totals.client));
        self.clients.dedup_by(|next, previous| {
            let is_same = next.totals.client == previous.totals.client;
            if is_same {
                previous.add(next);
            }
            is_same
        });

        // The sort is stable, so ties stay in name order and rows do not move between polls.
        self.clients.sort_by_key(|client| Reverse(client.rank()));
        for client in &mut self.clients {
            client.watches.sort_by(|a, b| {
                let behind = |line: &WatchLine| Reverse(line.behind());
                (behind(a), a.id()).cmp(&(behind(b), b.id()))
            });
        }
    }

    /// Summarizes the number of watches, clients and lagging watches.
    pub(super) fn summary(&self) -> String {
        let watching = self
            .clients
            .iter()
            .filter(|client| client.totals.watches > 0);
        let watches = format::plural(self.total, "watch", "watches");
        let clients = format::plural(watching.count() as u64, "client", "clients");
        match self.lagging {
            0 => format!("{watches} from {clients}, all up to date"),
            lagging => format!(
                "{watches} from {clients}, {} lagging",
                format::count(lagging)
            ),
        }
    }
}

impl ClientWatches {
    fn add(&mut self, other: &mut Self) {
        let all = &mut self.totals;
        let more = &other.totals;
        all.streams += more.streams;
        all.watches += more.watches;
        all.lagging += more.lagging;
        all.behind_revisions = all.behind_revisions.max(more.behind_revisions);
        all.buffered_bytes += more.buffered_bytes;
        all.opened_last_minute += more.opened_last_minute;
        self.watches.append(&mut other.watches);
    }

    /// Keeps the currently displayed order and appends new watches, so that rows do not move under the pointer.
    pub(super) fn keep_order(&mut self, shown: &Self) {
        let positions: BTreeMap<_, usize> =
            shown.watches.iter().map(WatchLine::id).zip(0..).collect();
        let position = |line: &WatchLine| positions.get(&line.id()).copied().unwrap_or(usize::MAX);
        self.watches.sort_by_key(position);
    }

    fn rank(&self) -> (u64, bool, u64) {
        let totals = &self.totals;
        let behind = totals.behind_revisions.max(1);
        let behind = if totals.lagging > 0 { behind } else { 0 };
        (behind, self.has_high_churn(), totals.watches)
    }

    /// Returns `true` if the client opens watches so often that it may be stuck in a loop.
    pub(super) const fn has_high_churn(&self) -> bool {
        self.totals.opened_last_minute >= HIGH_CHURN_PER_MINUTE
    }

    /// Returns the total event rate of the listed watches, or `None` before the second poll.
    pub(super) fn events_per_s(&self) -> Option<f64> {
        let rates = self.watches.iter().filter_map(|line| line.events_per_s);
        rates.reduce(|all, rate| all + rate)
    }
}

impl WatchLine {
    /// Returns the watch's cluster-wide ID.
    fn id(&self) -> (&str, &str) {
        (&self.member_id, &self.watch.id)
    }

    fn rate(&self, before: &Self) -> Option<f64> {
        let current = &self.watch;
        let previous = &before.watch;
        match current.age_ms.saturating_sub(previous.age_ms) {
            0..RATE_MS_MIN => before.events_per_s,
            elapsed_ms => {
                let events = current.events.saturating_sub(previous.events);
                Some(events as f64 * 1000.0 / elapsed_ms as f64)
            }
        }
    }

    /// Returns the lag in revisions, or 0 if the watch is only missing very recent events.
    pub(super) fn behind(&self) -> u64 {
        if self.watch.is_lagging {
            self.watch.behind_revisions.max(1)
        } else {
            0
        }
    }
}

/// Formats a watch's key range.
pub(super) fn describe_range(watch: &WatchSummary) -> String {
    let text = |part: &ByteString| {
        let more = if watch.is_range_truncated { "…" } else { "" };
        bytes::escaped(&part.bytes()) + more
    };
    let key = watch.key.bytes();
    match watch.range_end.as_ref().map(|end| (end.bytes(), end)) {
        None => text(&watch.key),
        Some((end, _)) if end == [0] && key == [0] => "all keys".to_owned(),
        Some((end, _)) if end == [0] => format!("keys from {} onward", text(&watch.key)),
        Some((end, _)) if end == bytes::prefix_end(&key) && !watch.is_range_truncated => {
            format!("keys under {}", text(&watch.key))
        }
        Some((_, end)) => format!("keys from {} to {}", text(&watch.key), text(end)),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::ClientOrigin;

    use super::*;

    fn client(user: &str, watches: u64, lagging: u64, opened: u64) -> WatchClient {
        WatchClient {
            client: ClientOrigin {
                user: user.into(),
                ..ClientOrigin::default()
            },
            watches,
            lagging,
            behind_revisions: lagging * 100,
            opened_last_minute: opened,
            ..WatchClient::default()
        }
    }

    fn watch(id: &str, client: usize, events: u64, age_ms: u64) -> WatchSummary {
        WatchSummary {
            id: id.into(),
            client,
            events,
            age_ms,
            ..WatchSummary::default()
        }
    }

    fn report(
        id: &str,
        clients: Vec<WatchClient>,
        watches: Vec<WatchSummary>,
    ) -> MemberReport<WatchReport> {
        MemberReport {
            member_id: id.into(),
            member_name: id.into(),
            is_self: false,
            response: MemberResponse::Report(WatchReport {
                total: clients.iter().map(|client| client.watches).sum(),
                lagging: clients.iter().map(|client| client.lagging).sum(),
                clients,
                watches,
            }),
        }
    }

    #[test]
    fn merges_client_across_members() {
        let unreachable = MemberReport {
            response: MemberResponse::Missing("no response".into()),
            ..report("c", Vec::new(), Vec::new())
        };
        let reports = |events, age_ms| {
            [
                report(
                    "a",
                    vec![client("quiet", 9, 0, 1), client("slow", 1, 0, 0)],
                    vec![watch("1", 1, events, age_ms), watch("2", 0, 0, age_ms)],
                ),
                report(
                    "b",
                    vec![client("loops", 1, 0, 300), client("slow", 2, 1, 0)],
                    vec![watch("1", 1, 0, age_ms)],
                ),
                unreachable.clone(),
            ]
        };

        let first = ClusterWatches::merge(&reports(10, 1000), None);
        assert_eq!(first.clients[0].events_per_s(), None);
        let merged = ClusterWatches::merge(&reports(30, 3000), Some(&first));
        let names: Vec<_> = merged
            .clients
            .iter()
            .map(|client| {
                (
                    &*client.totals.client.user,
                    client.totals.watches,
                    client.has_high_churn(),
                )
            })
            .collect();
        assert_eq!(
            names,
            [("slow", 3, false), ("loops", 1, true), ("quiet", 9, false)]
        );
        assert_eq!(merged.clients[0].watches.len(), 2);
        assert_eq!(merged.clients[0].events_per_s(), Some(10.0));
        assert_eq!(merged.missing, [("c".into(), "no response".into())]);
        assert_eq!(merged.summary(), "13 watches from 3 clients, 1 lagging");

        // Merging the same reports again, as happens when only the request state changes, has no effect.
        let repeated = ClusterWatches::merge(&reports(30, 3000), Some(&merged));
        assert_eq!(repeated, merged);

        let mut slow = merged.clients[0].clone();
        slow.watches.reverse();
        let shown = slow.clone();
        slow.watches = merged.clients[0].watches.clone();
        slow.keep_order(&shown);
        assert_eq!(slow, shown);
    }

    #[test]
    fn describes_ranges() {
        for (key, end, expected) in [
            (&b"a"[..], None, "a"),
            (b"\0", Some(&b"\0"[..]), "all keys"),
            (b"a", Some(b"\0"), "keys from a onward"),
            (b"app/", Some(b"app0"), "keys under app/"),
            (b"a\xff", Some(b"b"), "keys under a\\xff"),
            (b"a", Some(b"c"), "keys from a to c"),
            (b"ab", Some(b"b"), "keys from ab to b"),
        ] {
            let watch = WatchSummary {
                key: ByteString::new(key),
                range_end: end.map(ByteString::new),
                ..WatchSummary::default()
            };
            assert_eq!(describe_range(&watch), expected);
        }
    }
}
