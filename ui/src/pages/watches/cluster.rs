//! Watches of the whole cluster, merged from the answers of its members and grouped by client.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kvorum_console_api::{
    ByteString, MemberAnswer, MemberReport, WatchClient, WatchReport, WatchSummary, format,
};

use crate::text::bytes;

/// Number of watches opened within a minute from which a client stands out. Programs need so many at their start at
/// most.
const OPENS_MANY: u64 = 30;
/// Minimum time between two answers for a rate, milliseconds.
const RATE_MS_MIN: u64 = 500;

/// Watches of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ClusterWatches {
    pub(super) total: u64,
    pub(super) late: u64,
    /// Clients: first those that are behind, then those that open many watches.
    pub(super) clients: Vec<ClientWatches>,
    /// Members that did not answer, with the reason.
    pub(super) missing: Vec<(String, String)>,
}

/// Watches of one client on all members.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ClientWatches {
    pub(super) totals: WatchClient,
    /// Its watches, those behind first. A member lists only those that are furthest behind.
    pub(super) watches: Vec<WatchLine>,
}

/// Watch with its member.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct WatchLine {
    pub(super) member_id: String,
    pub(super) member_name: String,
    pub(super) watch: WatchSummary,
    /// Rate since the answer before; `None` if the watch was not in it.
    pub(super) events_per_s: Option<f64>,
}

impl ClusterWatches {
    /// Merges the answers of the members. `before` is the result for the answers before.
    pub(super) fn merge(reports: &[MemberReport<WatchReport>], before: Option<&Self>) -> Self {
        let clients = before.iter().flat_map(|before| &before.clients);
        let mut known: Vec<&WatchLine> = clients.flat_map(|client| &client.watches).collect();
        known.sort_by(|a, b| a.id().cmp(&b.id()));
        let mut all = Self::default();
        for member in reports {
            let report = match &member.answer {
                MemberAnswer::Report(report) => report,
                MemberAnswer::Missing(reason) => {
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
            all.late += report.late;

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
                let found = known.binary_search_by(|it| it.id().cmp(&line.id()));
                let before = found.ok().and_then(|place| known.get(place));
                line.events_per_s = before.and_then(|before| line.rate(before));
                if let Some(client) = all.clients.get_mut(first + watch.client) {
                    client.watches.push(line);
                }
            }
        }

        all.join_clients();
        all
    }

    /// Merges the entries of clients that watch at several members, and sorts everything.
    fn join_clients(&mut self) {
        self.clients
            .sort_by(|a, b| a.totals.client.cmp(&b.totals.client));
        self.clients.dedup_by(|next, kept| {
            let is_same = next.totals.client == kept.totals.client;
            if is_same {
                kept.add(next);
            }
            is_same
        });

        // Equal ones stay in the order of their names, so that the list does not move by itself.
        self.clients.sort_by_key(|client| Reverse(client.rank()));
        for client in &mut self.clients {
            client.watches.sort_by(|a, b| {
                let behind = |line: &WatchLine| Reverse(line.behind());
                (behind(a), a.id()).cmp(&(behind(b), b.id()))
            });
        }
    }

    /// Says how many watches there are, and how many are behind.
    pub(super) fn summary(&self) -> String {
        let watching = self.clients.iter().filter(|it| it.totals.watches > 0);
        let watches = format::plural(self.total, "watch", "watches");
        let clients = format::plural(watching.count() as u64, "client", "clients");
        match self.late {
            0 => format!("{watches} of {clients}, all up to date"),
            late => format!("{watches} of {clients}, {} behind", format::count(late)),
        }
    }
}

impl ClientWatches {
    fn add(&mut self, other: &mut Self) {
        let all = &mut self.totals;
        let more = &other.totals;
        all.streams += more.streams;
        all.watches += more.watches;
        all.late += more.late;
        all.behind_revisions = all.behind_revisions.max(more.behind_revisions);
        all.waiting_bytes += more.waiting_bytes;
        all.opened_last_minute += more.opened_last_minute;
        self.watches.append(&mut other.watches);
    }

    /// Puts the watches in the order in which they are shown, and new ones at the end, so that none moves away under the
    /// pointer.
    pub(super) fn keep_order(&mut self, shown: &Self) {
        let places: BTreeMap<_, usize> = shown.watches.iter().map(WatchLine::id).zip(0..).collect();
        let place = |line: &WatchLine| places.get(&line.id()).copied().unwrap_or(usize::MAX);
        self.watches.sort_by_key(place);
    }

    fn rank(&self) -> (u64, bool, u64) {
        let totals = &self.totals;
        let behind = totals.behind_revisions.max(1);
        let behind = if totals.late > 0 { behind } else { 0 };
        (behind, self.opens_many(), totals.watches)
    }

    /// Returns `true` if the client opens so many watches that it may do so in a loop.
    pub(super) const fn opens_many(&self) -> bool {
        self.totals.opened_last_minute >= OPENS_MANY
    }

    /// Returns the events per second of all listed watches; `None` before the second answer.
    pub(super) fn events_per_s(&self) -> Option<f64> {
        let rates = self.watches.iter().filter_map(|line| line.events_per_s);
        rates.reduce(|all, rate| all + rate)
    }
}

impl WatchLine {
    /// Returns the id of the watch in the cluster.
    fn id(&self) -> (&str, &str) {
        (&self.member_id, &self.watch.id)
    }

    fn rate(&self, before: &Self) -> Option<f64> {
        let now = &self.watch;
        let then = &before.watch;
        match now.age_ms.saturating_sub(then.age_ms) {
            0..RATE_MS_MIN => before.events_per_s,
            passed_ms => {
                let events = now.events.saturating_sub(then.events);
                Some(events as f64 * 1000.0 / passed_ms as f64)
            }
        }
    }

    /// Returns the number of revisions that the client has still to read; 0 if that is only what has just happened.
    pub(super) fn behind(&self) -> u64 {
        if self.watch.is_late {
            self.watch.behind_revisions.max(1)
        } else {
            0
        }
    }
}

/// Describes the keys of a watch.
pub(super) fn describe_range(watch: &WatchSummary) -> String {
    let text = |part: &ByteString| {
        let more = if watch.range_cut { "…" } else { "" };
        bytes::escaped(&part.bytes()) + more
    };
    let key = watch.key.bytes();
    match watch.range_end.as_ref().map(|end| (end.bytes(), end)) {
        None => text(&watch.key),
        Some((end, _)) if end == [0] && key == [0] => "all keys".to_owned(),
        Some((end, _)) if end == [0] => format!("keys from {} on", text(&watch.key)),
        Some((end, _)) if is_prefix_end(&key, &end) && !watch.range_cut => {
            format!("keys under {}", text(&watch.key))
        }
        Some((_, end)) => format!("keys from {} to {}", text(&watch.key), text(end)),
    }
}

/// Returns `true` if `end` is the first key after all keys with this prefix.
fn is_prefix_end(prefix: &[u8], end: &[u8]) -> bool {
    match (prefix.get(..end.len()), end.split_last()) {
        (Some(start), Some((last, same))) => {
            let rest = &prefix[end.len()..];
            let is_next = start.split_last() == Some((&last.wrapping_sub(1), same));
            is_next && *last > 0 && rest.iter().all(|byte| *byte == 0xff)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::ClientOrigin;

    use super::*;

    fn client(user: &str, watches: u64, late: u64, opened: u64) -> WatchClient {
        WatchClient {
            client: ClientOrigin {
                user: user.into(),
                ..ClientOrigin::default()
            },
            watches,
            late,
            behind_revisions: late * 100,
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

    fn answer(
        id: &str,
        clients: Vec<WatchClient>,
        watches: Vec<WatchSummary>,
    ) -> MemberReport<WatchReport> {
        MemberReport {
            member_id: id.into(),
            member_name: id.into(),
            is_self: false,
            answer: MemberAnswer::Report(WatchReport {
                total: clients.iter().map(|it| it.watches).sum(),
                late: clients.iter().map(|it| it.late).sum(),
                clients,
                watches,
            }),
        }
    }

    #[test]
    fn a_client_is_one_line_whatever_members_it_watches_at() {
        let silent = MemberReport {
            answer: MemberAnswer::Missing("it does not answer".into()),
            ..answer("c", Vec::new(), Vec::new())
        };
        let reports = |events, age_ms| {
            [
                answer(
                    "a",
                    vec![client("quiet", 9, 0, 1), client("slow", 1, 0, 0)],
                    vec![watch("1", 1, events, age_ms), watch("2", 0, 0, age_ms)],
                ),
                answer(
                    "b",
                    vec![client("loops", 1, 0, 300), client("slow", 2, 1, 0)],
                    vec![watch("1", 1, 0, age_ms)],
                ),
                silent.clone(),
            ]
        };

        let first = ClusterWatches::merge(&reports(10, 1000), None);
        assert_eq!(first.clients[0].events_per_s(), None);
        let merged = ClusterWatches::merge(&reports(30, 3000), Some(&first));
        let names: Vec<_> = merged
            .clients
            .iter()
            .map(|it| (&*it.totals.client.user, it.totals.watches, it.opens_many()))
            .collect();
        assert_eq!(
            names,
            [("slow", 3, false), ("loops", 1, true), ("quiet", 9, false)]
        );
        assert_eq!(merged.clients[0].watches.len(), 2);
        assert_eq!(merged.clients[0].events_per_s(), Some(10.0));
        assert_eq!(merged.missing, [("c".into(), "it does not answer".into())]);
        assert_eq!(merged.summary(), "13 watches of 3 clients, 1 behind");

        // The same answers again, as when only the state of the request has changed.
        let again = ClusterWatches::merge(&reports(30, 3000), Some(&merged));
        assert_eq!(again, merged);

        let mut slow = merged.clients[0].clone();
        slow.watches.reverse();
        let shown = slow.clone();
        slow.watches = merged.clients[0].watches.clone();
        slow.keep_order(&shown);
        assert_eq!(slow, shown);
    }

    #[test]
    fn a_range_is_told_in_words() {
        for (key, end, words) in [
            (&b"a"[..], None, "a"),
            (b"\0", Some(&b"\0"[..]), "all keys"),
            (b"a", Some(b"\0"), "keys from a on"),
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
            assert_eq!(describe_range(&watch), words);
        }
    }
}
