//! Cluster-wide watches, merged from the members' reports. Rates are derived from successive reports.

use std::collections::BTreeMap;

use kvorum_admin_api::deliveries::Deliveries;
use kvorum_admin_api::{
    ByteString, ClientOrigin, MemberId, MemberReport, WatchReport, WatchSummary, format,
};

use crate::charts::history::missing;
use crate::text::bytes;

/// Number of watches opened per minute at which a client is flagged. Normal clients open this many only at startup.
const HIGH_CHURN_PER_MINUTE: u64 = 30;

/// Minimum interval between two reports for computing a rate.
const RATE_MS_MIN: u64 = 500;

/// Number of polls that a sparkline shows.
pub(super) const TREND_LEN: usize = 30;

/// Watches of all members.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterWatches {
    /// Time of the reports, by the browser's clock.
    polled_ms: u64,
    pub total: u64,
    /// Number of lagging watches at each poll, oldest first.
    pub lagging: Vec<f64>,
    pub lines: Vec<WatchLine>,
    /// Watches opened in the last minute, for the clients that may be stuck in a loop.
    pub churn: BTreeMap<ClientOrigin, u64>,
    /// Name of each member that did not respond, with the reason.
    pub missing: Vec<(String, String)>,
    pub deliveries: Deliveries,
}

/// Like watches of one client, and the member that serves them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WatchLine {
    /// Identifies the line across polls.
    pub id: String,
    pub member_id: MemberId,
    pub member_name: String,
    /// What is watched, for a person to read.
    pub range: String,
    pub watch: WatchSummary,
    /// Changes per second at each poll but the first, oldest first.
    pub rates: Vec<f64>,
}

impl ClusterWatches {
    /// Merges the reports that were requested at `polled_ms`, and continues the rates of the previous result.
    pub fn merge(reports: &[MemberReport<WatchReport>], polled_ms: u64, before: &Self) -> Self {
        let elapsed_ms = polled_ms.saturating_sub(before.polled_ms);
        let known: BTreeMap<&str, &WatchLine> =
            before.lines.iter().map(|line| (&*line.id, line)).collect();
        let mut all = Self {
            polled_ms,
            missing: missing(reports),
            ..Self::default()
        };

        let mut lagging = 0;
        for (member, report) in reports
            .iter()
            .filter_map(|member| Some((member, member.report()?)))
        {
            all.total += report.total;
            lagging += report.lagging;
            for client in &report.clients {
                *all.churn.entry(client.client.clone()).or_default() += client.opened_last_minute;
            }

            for watch in &report.watches {
                let mut line = WatchLine::new(member, watch);
                if let Some(previous) = known.get(&*line.id) {
                    line.rates.clone_from(&previous.rates);
                    if elapsed_ms >= RATE_MS_MIN {
                        let changes = watch.changes.saturating_sub(previous.watch.changes);
                        push(&mut line.rates, changes as f64 * 1000.0 / elapsed_ms as f64);
                    }
                }
                all.lines.push(line);
            }
        }

        all.churn
            .retain(|_, opened| *opened >= HIGH_CHURN_PER_MINUTE);
        all.lagging.clone_from(&before.lagging);
        push(&mut all.lagging, lagging as f64);
        all
    }

    /// Explains the number of lagging watches.
    pub fn describe_backlog(&self) -> &'static str {
        if self.lagging.last().is_some_and(|lagging| *lagging > 0.0) {
            "with unread events"
        } else if self.missing.is_empty() {
            "no backlog on the members"
        } else {
            "unknown for some members"
        }
    }
}

impl WatchLine {
    fn new(member: &MemberReport<WatchReport>, watch: &WatchSummary) -> Self {
        let range = describe_range(watch);
        let client = &watch.client;
        // A line of many addresses names any one of them.
        let address = if watch.addresses > 1 {
            ""
        } else {
            &client.address
        };
        Self {
            id: [
                member.member_id.to_string().as_str(),
                &range,
                &client.user,
                &client.user_agent,
                address,
            ]
            .join("\n"),
            member_id: member.member_id,
            member_name: member.label(),
            range,
            watch: watch.clone(),
            rates: Vec::new(),
        }
    }

    /// Returns the changes per second in the recent polls or, until those say enough, since the watch was opened.
    pub fn average_per_s(&self) -> f64 {
        if self.rates.len() < TREND_LEN {
            self.watch.changes as f64 * 1000.0 / self.watch.age_ms.max(1000) as f64
        } else {
            self.rates.iter().sum::<f64>() / TREND_LEN as f64
        }
    }

    /// Returns the client's user or, without one, its address.
    pub fn client_name(&self) -> String {
        crate::text::client_name::describe_client(&self.watch.client).0
    }

    /// Describes where the client is, and for how long it has watched.
    pub fn origin(&self) -> String {
        let address = match self.watch.addresses {
            0 | 1 => self.watch.client.address.clone(),
            addresses => format!("{} addresses", format::count(addresses)),
        };
        format!(
            "{address} · via {} · for {}",
            self.member_name,
            format::duration(self.watch.age_ms)
        )
    }
}

fn push(trend: &mut Vec<f64>, value: f64) {
    trend.push(value);
    trend.drain(..trend.len().saturating_sub(TREND_LEN));
}

/// Formats a watch's key range. A prefix ends with `*`, and the folder of several single keys with an ellipsis.
pub(super) fn describe_range(watch: &WatchSummary) -> String {
    let text = |part: &ByteString| {
        let more = if watch.is_range_truncated { "…" } else { "" };
        bytes::escaped(&part.bytes()) + more
    };

    let key = watch.key.bytes();
    match watch.range_end.as_ref().map(|end| (end.bytes(), end)) {
        None if watch.single_keys > 0 => format!("{}… (single keys)", text(&watch.key)),
        None => text(&watch.key),
        Some((end, _)) if end == [0] && key == [0] => "all keys".to_owned(),
        Some((end, _)) if end == [0] => format!("keys from {} onward", text(&watch.key)),
        Some((end, _)) if end == bytes::prefix_end(&key) && !watch.is_range_truncated => {
            format!("{}*", text(&watch.key))
        }
        Some((_, end)) => format!("keys from {} to {}", text(&watch.key), text(end)),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use kvorum_admin_api::MemberResponse;

    use super::*;

    /// Returns watches of a user on a prefix.
    pub(crate) fn watch(user: &str, prefix: &str, watches: u64, changes: u64) -> WatchSummary {
        WatchSummary {
            client: ClientOrigin {
                user: user.into(),
                ..ClientOrigin::default()
            },
            addresses: 1,
            key: ByteString::new(prefix.as_bytes()),
            range_end: Some(ByteString::new(&bytes::prefix_end(prefix.as_bytes()))),
            watches,
            changes,
            ..WatchSummary::default()
        }
    }

    pub(crate) fn report(member: &str, watches: Vec<WatchSummary>) -> MemberReport<WatchReport> {
        MemberReport {
            member_id: member.parse().expect("the ID is hexadecimal"),
            member_name: member.into(),
            is_self: false,
            response: MemberResponse::Report(WatchReport {
                watches,
                ..WatchReport::default()
            }),
        }
    }

    #[test]
    fn derives_a_bounded_trend_of_rates() {
        let mut cluster = ClusterWatches::default();
        for poll in 0..100 {
            let reports = [report("a", vec![watch("shop", "/a/", 1, poll * 20)])];
            cluster = ClusterWatches::merge(&reports, poll * 2000, &cluster);
            assert_eq!(
                cluster.lines[0].rates,
                vec![10.0; TREND_LEN.min(poll as usize)]
            );
        }
    }

    #[test]
    fn describes_only_the_backlog_that_members_have_reported() {
        let describe = |lagging: f64, missing: &[(String, String)]| {
            let cluster = ClusterWatches {
                lagging: vec![5.0, lagging],
                missing: missing.to_vec(),
                ..ClusterWatches::default()
            };
            cluster.describe_backlog()
        };
        let missing = [("b".to_owned(), "no response".to_owned())];

        assert_eq!(describe(0.0, &[]), "no backlog on the members");
        assert_eq!(describe(0.0, &missing), "unknown for some members");
        assert_eq!(describe(1.0, &missing), "with unread events");
    }

    #[test]
    fn describes_ranges() {
        for (key, end, expected) in [
            (&b"a"[..], None, "a"),
            (b"\0", Some(&b"\0"[..]), "all keys"),
            (b"a", Some(b"\0"), "keys from a onward"),
            (b"app/", Some(b"app0"), "app/*"),
            (b"a\xff", Some(b"b"), "a\\xff*"),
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
