//! Rows of the table of watches: one for each watched range or each client, with its parts below it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_admin_api::deliveries::{Deliveries, LatestChange, WatchedRange, WatchingInstance};
use kvorum_admin_api::{Finding, format};

use super::cluster::{ClusterWatches, WatchLine};
use super::delivery;
use crate::changes_url::ChangesUrl;
use crate::text::bytes;
use crate::text::client_name::describe_client;

/// Number of identical watches from one address that suggests a leak.
const LEAK_MIN: u64 = 100;

/// Number of names that a row lists.
const NAMES_MAX: usize = 3;

/// What a top-level row stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    ByKey,
    ByClient,
}

/// Row of the table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Row {
    /// Unique among the rows of its level.
    pub id: String,
    /// Text of the first column.
    pub name: String,
    /// Text of the second column.
    pub detail: String,
    pub watches: u64,
    /// Changes per second at each poll, oldest first.
    pub rates: Vec<f64>,
    /// Average changes per second of the busiest part.
    pub average_per_s: f64,
    /// What is known to be wrong. `None` does not mean that the clients have read their events.
    pub problem: Option<String>,
    /// Rows that appear when this one is expanded.
    pub parts: Vec<Self>,
    /// The watches of a part.
    pub line: Option<WatchLine>,
    /// The latest change of a watched range, with the URL of the range's changes.
    pub latest: Option<(LatestChange, String)>,
    /// For an instance, how far events were delivered, and through which member.
    pub position: String,
    /// To whom the latest change was delivered.
    pub delivery: Option<Finding>,
}

impl Row {
    fn needs_attention(&self) -> bool {
        let delivery = self.delivery.as_ref();
        self.problem.is_some() || delivery.is_some_and(|status| status.verdict.is_bad())
    }

    /// Returns the magnitude of its rate. It changes only by a factor of two, so that rows do not move with every poll.
    fn activity(&self) -> Option<u32> {
        ((self.average_per_s * 3600.0) as u64).checked_ilog2()
    }
}

/// Groups the watches that match `filter`. Rows with a problem come first, then the busiest, then the largest.
pub fn rows(cluster: &ClusterWatches, grouping: Grouping, filter: &str) -> Vec<Row> {
    let filter = filter.trim().to_lowercase();
    let is_match = |text: &str| text.to_lowercase().contains(&filter);

    let mut groups: BTreeMap<String, Vec<&WatchLine>> = BTreeMap::new();
    for line in cluster
        .lines
        .iter()
        .filter(|line| is_match(&line.id) || is_match(&line.member_name))
    {
        let name = match grouping {
            Grouping::ByKey => line.range.clone(),
            Grouping::ByClient => line.client_name(),
        };
        groups.entry(name).or_default().push(line);
    }

    // A client that opens and closes watches in a loop may have none at the moment of a report.
    if grouping == Grouping::ByClient {
        for name in cluster
            .churn
            .keys()
            .map(|client| describe_client(client).0)
            .filter(|name| is_match(name))
        {
            groups.entry(name).or_default();
        }
    }

    let group = |(name, lines): (String, Vec<&WatchLine>)| group(cluster, grouping, name, &lines);
    let mut rows: Vec<_> = groups.into_iter().map(group).collect();
    if grouping == Grouping::ByKey {
        for range in &cluster.deliveries.ranges {
            add_delivery(&mut rows, range, &cluster.deliveries, &is_match);
        }
    }

    // The sort is stable, so ties stay in name order, and rows do not move between polls.
    rows.sort_by_key(|row| Reverse((row.needs_attention(), row.activity(), row.watches)));
    rows
}

/// Replaces the parts of a range's row with its instances. Adds the row if all of them are gone and have missed a change.
fn add_delivery(
    rows: &mut Vec<Row>,
    range: &WatchedRange,
    all: &Deliveries,
    is_match: &dyn Fn(&str) -> bool,
) {
    let Some(latest) = &range.latest else {
        return;
    };
    let name = delivery::range_name(range);
    let mut instances = delivery::instances(range, latest.revision);
    instances.retain(|(instance, _)| {
        [
            &name,
            &instance.user,
            &instance.address,
            &instance.member_name,
        ]
        .iter()
        .any(|text| is_match(text))
    });

    // The table folds many single keys into one row, and combines the addresses that a filter may name.
    let is_wanted = instances
        .iter()
        .any(|(instance, _)| match instance.gone_ms {
            Some(_) => delivery::has_left_without(instance, latest.revision),
            None => range.range_end.is_some(),
        });
    if is_wanted && !rows.iter().any(|row| row.name == name) {
        rows.push(Row {
            id: name.clone(),
            name: name.clone(),
            detail: list(
                instances
                    .iter()
                    .map(|(instance, _)| client_name(instance))
                    .collect(),
            ),
            watches: instances.iter().map(|(instance, _)| instance.watches).sum(),
            ..Row::default()
        });
    }
    let Some(row) = rows.iter_mut().find(|row| row.name == name) else {
        return;
    };

    if !instances.is_empty() {
        let watches = std::mem::take(&mut row.parts);
        row.parts = instances
            .into_iter()
            .map(|(instance, status)| instance_part(instance, status, &watches))
            .collect();
    }
    // The status already counts the instances that are behind.
    if range.instances.iter().any(|instance| {
        instance.is_lagging
            && instance.gone_ms.is_none()
            && instance.delivered_revision < latest.revision
    }) {
        row.problem = None;
    }

    let key = range.key.bytes();
    let prefix = if key == [0] { &[][..] } else { &key };
    row.latest = Some((latest.clone(), ChangesUrl::under(prefix).href()));
    row.delivery = Some(delivery::summary(range, latest.revision, all.is_complete));
}

/// `watches` are the parts for the open watches of the range, through which one can be canceled.
fn instance_part(instance: &WatchingInstance, status: Finding, watches: &[Row]) -> Row {
    let own = watches.iter().find(|part| {
        part.line.as_ref().is_some_and(|WatchLine { watch, .. }| {
            watch.addresses == 1
                && (&watch.client.user, &watch.client.address)
                    == (&instance.user, &instance.address)
        })
    });

    Row {
        id: format!("{}\n{}", instance.user, instance.address),
        name: instance.address.clone(),
        detail: bytes::escaped(instance.user.as_bytes()),
        watches: instance.watches,
        position: format!(
            "up to revision {} · via {}",
            format::signed(
                instance
                    .confirmed_revision
                    .unwrap_or(instance.delivered_revision)
            ),
            instance.member_name
        ),
        problem: own
            .filter(|_| !instance.is_lagging)
            .and_then(|part| part.problem.clone()),
        delivery: Some(status),
        ..own.cloned().unwrap_or_default()
    }
}

fn client_name(instance: &WatchingInstance) -> String {
    let name = if instance.user.is_empty() {
        &instance.address
    } else {
        &instance.user
    };
    bytes::escaped(name.as_bytes())
}

fn group(cluster: &ClusterWatches, grouping: Grouping, name: String, lines: &[&WatchLine]) -> Row {
    let mut parts: Vec<_> = lines
        .iter()
        .map(|line| part(cluster, grouping, line))
        .collect();
    parts.sort_by(|a, b| (a.problem.is_none(), &a.id).cmp(&(b.problem.is_none(), &b.id)));

    let lagging: u64 = lines.iter().map(|line| line.watch.lagging).sum();
    let churn = cluster
        .churn
        .iter()
        .filter(|(client, _)| grouping == Grouping::ByClient && describe_client(client).0 == name);
    let problem = if lagging > 0 {
        let lags = lines
            .iter()
            .filter(|line| line.watch.lagging > 0)
            .map(|line| line.watch.behind_revisions);
        Some(format!(
            "{} behind by {}",
            format::count(lagging),
            revisions(lags.max().unwrap_or(0))
        ))
    } else {
        let churn = churn.map(|(_, opened)| describe_churn(*opened));
        parts
            .iter()
            .filter_map(|part| part.problem.clone())
            .chain(churn)
            .next()
    };

    let others = lines.iter().map(|line| match grouping {
        Grouping::ByKey => line.client_name(),
        Grouping::ByClient => line.range.clone(),
    });
    Row {
        id: name.clone(),
        name,
        detail: list(others.collect()),
        watches: lines.iter().map(|line| line.watch.watches).sum(),
        rates: combined_rates(lines),
        average_per_s: (lines.iter().map(|line| line.average_per_s())).fold(0.0, f64::max),
        problem,
        parts,
        ..Row::default()
    }
}

fn part(cluster: &ClusterWatches, grouping: Grouping, line: &WatchLine) -> Row {
    let watch = &line.watch;
    let problem = if watch.lagging > 0 {
        Some(format!(
            "{} behind, {} queued",
            revisions(watch.behind_revisions),
            format::bytes(watch.buffered_bytes)
        ))
    } else if watch.watches >= LEAK_MIN && watch.addresses == 1 && watch.single_keys == 0 {
        Some("identical watches; possibly a leak".to_owned())
    } else {
        cluster
            .churn
            .get(&watch.client)
            .copied()
            .map(describe_churn)
    };

    Row {
        id: line.id.clone(),
        name: line.origin(),
        detail: match grouping {
            Grouping::ByKey => line.client_name(),
            Grouping::ByClient => line.range.clone(),
        },
        watches: watch.watches,
        rates: line.rates.clone(),
        problem,
        line: Some(line.clone()),
        ..Row::default()
    }
}

/// Returns the changes per second to all that these lines watch. A change that several of them receive counts once.
fn combined_rates(lines: &[&WatchLine]) -> Vec<f64> {
    let length = lines.iter().map(|line| line.rates.len()).max().unwrap_or(0);
    let rate = |age: usize| {
        let mut by_range: BTreeMap<&str, f64> = BTreeMap::new();
        for line in lines {
            let rate = line.rates.iter().rev().nth(age).copied().unwrap_or(0.0);
            // Single keys of one folder usually differ from client to client.
            let range = if line.watch.single_keys > 0 {
                &line.id
            } else {
                &line.range
            };
            let highest = by_range.entry(range).or_default();
            *highest = highest.max(rate);
        }
        by_range.values().sum()
    };
    (0..length).rev().map(rate).collect()
}

fn revisions(count: u64) -> String {
    format::plural(count.max(1), "revision", "revisions")
}

fn describe_churn(opened: u64) -> String {
    format!("{} opened in the last minute", format::count(opened))
}

fn list(names: BTreeSet<String>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let listed = names
        .into_iter()
        .take(NAMES_MAX)
        .collect::<Vec<_>>()
        .join(", ");
    if more > 0 {
        format!("{listed} and {more} more")
    } else {
        listed
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::WatchSummary;

    use super::super::cluster::tests::{report, watch};
    use super::super::delivery::tests::range;
    use super::*;

    fn cluster() -> ClusterWatches {
        let reports = |second: u64| {
            let slow = WatchSummary {
                lagging: 1,
                behind_revisions: 40,
                ..watch("shop", "/flags/", 1, second)
            };
            [
                report(
                    "a",
                    vec![watch("billing", "/orders/", 200, second * 5), slow],
                ),
                report("b", vec![watch("shop", "/orders/", 1, second * 5)]),
            ]
        };
        let first = ClusterWatches::merge(&reports(0), 0, &ClusterWatches::default());
        ClusterWatches::merge(&reports(1), 1000, &first)
    }

    fn summary(grouping: Grouping, filter: &str) -> Vec<String> {
        let describe = |row: Row| {
            format!(
                "{} | {} | {} | {:?} | {}",
                row.name,
                row.detail,
                row.watches,
                row.rates,
                row.problem.unwrap_or_default()
            )
        };
        rows(&cluster(), grouping, filter)
            .into_iter()
            .map(describe)
            .collect()
    }

    #[test]
    fn identical_watches_are_one_row() {
        assert_eq!(
            summary(Grouping::ByKey, ""),
            [
                "/orders/* | billing, shop | 201 | [5.0] | identical watches; possibly a leak",
                "/flags/* | shop | 1 | [1.0] | 1 behind by 40 revisions",
            ]
        );
    }

    #[test]
    fn trouble_comes_first_and_then_the_busiest() {
        let slow = WatchSummary {
            lagging: 1,
            ..watch("shop", "/slow/", 1, 0)
        };
        let watches = vec![
            watch("shop", "/many/", 50, 1),
            watch("shop", "/busy/", 1, 900),
            slow,
        ];
        let cluster = ClusterWatches::merge(&[report("a", watches)], 0, &ClusterWatches::default());

        let names = rows(&cluster, Grouping::ByKey, "")
            .into_iter()
            .map(|row| row.name);
        assert_eq!(Vec::from_iter(names), ["/slow/*", "/busy/*", "/many/*"]);
    }

    #[test]
    fn range_lists_its_instances_even_if_all_are_gone() {
        let mut cluster = cluster();
        cluster.deliveries.is_complete = true;
        cluster.deliveries.ranges = vec![
            range("/config/", &[(1, 9, true)]),
            range("/flags/", &[(1, 10, false), (1, 5, false)]),
            range("/unchanged/", &[(1, 10, true)]),
        ];

        let describe = |row: &Row| {
            (
                row.name.clone(),
                row.delivery.clone().map(|status| status.text),
            )
        };
        let text = |name: &str, status: &str| (name.to_owned(), Some(status.to_owned()));
        let all = rows(&cluster, Grouping::ByKey, "");
        assert_eq!(
            Vec::from_iter(all[1..].iter().map(describe)),
            [
                text("/flags/*", "1 of 2 instances, 1 behind"),
                text("/config/*", "0 of 1 instance, 1 gone")
            ]
        );

        let filtered = rows(&cluster, Grouping::ByKey, "10.0.0.1");
        let parts = filtered.iter().flat_map(|row| &row.parts);
        assert_eq!(
            Vec::from_iter(parts.map(describe)),
            [text("10.0.0.1", "Not delivered: behind")]
        );
    }

    #[test]
    fn groups_by_client_and_filters() {
        assert_eq!(
            summary(Grouping::ByClient, "SHOP"),
            ["shop | /flags/*, /orders/* | 2 | [6.0] | 1 behind by 40 revisions"]
        );
    }
}
