//! Rows of the table of watches: one for each watched range or each client, with its parts below it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kvorum_admin_api::format;

use super::cluster::{ClusterWatches, WatchLine};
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
    /// What is known to be wrong. `None` does not mean that the clients have read their events.
    pub problem: Option<String>,
    /// Rows that appear when this one is expanded.
    pub parts: Vec<Self>,
    /// The watches of a part.
    pub line: Option<WatchLine>,
}

/// Groups the watches that match `filter`. Rows with a problem come first, then the largest.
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
    // The sort is stable, so ties stay in name order, and rows do not move between polls.
    rows.sort_by_key(|row| Reverse((row.problem.is_some(), row.watches)));
    rows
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
        problem,
        parts,
        line: None,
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
        parts: Vec::new(),
        line: Some(line.clone()),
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
    fn groups_by_client_and_filters() {
        assert_eq!(
            summary(Grouping::ByClient, "SHOP"),
            ["shop | /flags/*, /orders/* | 2 | [6.0] | 1 behind by 40 revisions"]
        );
    }
}
