//! `kvorum top`: live metrics of each member, refreshed every second.

mod clients;
mod screen;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};
use kvorum_admin_api::health::member_label;
use kvorum_admin_api::queries::{HistoryQuery, TrafficQuery};
use kvorum_admin_api::{HistoryPoint, Latency, MemberStatus, Overview, endpoints, format};
use kvorum_daemon::exit::ProcessExit;
use serde::Serialize;

use crate::client::{AdminClient, ClientError, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;
use crate::output::table::{columns, fits, select};
use crate::status::role;

const INTERVAL: Duration = Duration::from_secs(1);
const HEADER: [&str; COLUMNS] = [
    "NAME",
    "ROLE",
    "RANGE",
    "PUT",
    "DELETE",
    "TXN",
    "OTHER",
    "ERRORS",
    "READ P99",
    "WRITE P99",
    "CPU",
    "MEMORY",
    "DATABASE",
    "WATCHERS",
];
const COLUMNS: usize = 14;
/// The columns of the two tables into which a narrow terminal splits that one.
const REQUEST_COLUMNS: [usize; 8] = [0, 1, 2, 3, 4, 5, 6, 7];
const RESOURCE_COLUMNS: [usize; 7] = [0, 8, 9, 10, 11, 12, 13];

/// Seconds that the table covers on a busy cluster, and on a quiet one.
const BUSY_WINDOW_S: u64 = 5;
const QUIET_WINDOW_S: u64 = 60;
/// Number of requests in the shorter window from which a cluster is busy.
const BUSY_REQUESTS_MIN: f64 = 25.0;
/// Age up to which a member's last point is current, in seconds.
const CURRENT_S: u64 = 3;

const AFTER_HELP: &str = "\
Rates, latencies and CPU cover the last 5 seconds, or the last minute if there are few requests.
Rates are the successful requests that each member served; OTHER includes leases and watches.
Failed requests count only as errors, and their status codes are listed below the table.
Latency is the time from receiving a request to responding to it. CPU is in percent of one core.

Press q to quit.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    cluster: EndpointArgs,
    /// Show the busiest clients and key prefixes of the last minute
    #[arg(long)]
    clients: bool,
    /// Exit after N updates
    #[arg(short = 'n', long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    #[command(flatten)]
    json: JsonFlag,
}

impl TopArgs {
    pub(crate) fn run(self) -> Result<ProcessExit> {
        let client = self.cluster.client()?;
        let is_screen = io::stdout().is_terminal() && !self.json.is_set;
        if is_screen && self.count.is_none() && io::stdin().is_terminal() {
            screen::show_until_quit(INTERVAL, move || self.update(&client))?;
            return Ok(ProcessExit::Success);
        }

        let is_redrawn = is_screen && self.count != Some(1);
        let clear = if is_redrawn { screen::CLEAR } else { "" };
        for iteration in 0..self.count.unwrap_or(u64::MAX) {
            if iteration > 0 {
                std::thread::sleep(INTERVAL);
            }

            let output = format!("{clear}{}", self.update(&client)?);
            // Stop when the reader closes the pipe.
            if io::stdout().write_all(output.as_bytes()).is_err() {
                break;
            }
        }

        Ok(ProcessExit::Success)
    }

    fn update(&self, client: &AdminClient) -> Result<String> {
        if self.clients {
            let report = client.call(
                endpoints::GetTraffic,
                &TrafficQuery {
                    span_s: 60,
                    to: None,
                },
            )?;
            self.json.render(&report, clients::tables)
        } else {
            self.json.render(&samples(client)?[..], table)
        }
    }
}

/// A member and its latest metrics, if it has reported any.
#[derive(Serialize)]
struct Sample {
    member: MemberStatus,
    metrics: Option<HistoryPoint>,
    /// Points of the last minute, one per second and oldest first.
    #[serde(skip)]
    points: Vec<HistoryPoint>,
}

impl Sample {
    /// Takes a member's points up to `end_unix_s`. If it has stopped reporting, its last values are not shown.
    fn new(member: MemberStatus, points: &[HistoryPoint], end_unix_s: u64) -> Self {
        let is_current = |point: &&HistoryPoint| point.unix_s + CURRENT_S >= end_unix_s;
        Self {
            member,
            metrics: points.last().filter(is_current).cloned(),
            points: points.to_vec(),
        }
    }

    /// Returns the points of the last `window_s` seconds; none if the member has stopped reporting.
    fn window(&self, window_s: u64) -> &[HistoryPoint] {
        let Some(last) = &self.metrics else {
            return &[];
        };

        let is_older = |point: &HistoryPoint| point.unix_s + window_s <= last.unix_s;
        &self.points[self.points.partition_point(is_older)..]
    }
}

fn samples(client: &AdminClient) -> Result<Vec<Sample>, ClientError> {
    let Overview { members, .. } = client.get(endpoints::GetOverview)?;
    let history = client.call(
        endpoints::GetMetricsHistory,
        &HistoryQuery {
            span_s: QUIET_WINDOW_S,
            ..HistoryQuery::default()
        },
    )?;

    let sample = |member: MemberStatus| {
        let mut reports = history.members.iter();
        let report = reports.find(|report| report.member_id == member.id);
        let points = report
            .and_then(|report| report.report())
            .map(Vec::as_slice)
            .unwrap_or_default();
        Sample::new(member, points, history.end_unix_s)
    };
    Ok(members.into_iter().map(sample).collect())
}

fn table(samples: &[Sample]) -> String {
    let recent = samples
        .iter()
        .flat_map(|sample| sample.window(BUSY_WINDOW_S));
    let requests: f64 = recent
        .map(|point| point.requests.total() + point.errors_per_s)
        .sum();
    let window_s = if requests >= BUSY_REQUESTS_MIN {
        BUSY_WINDOW_S
    } else {
        QUIET_WINDOW_S
    };

    let mut rows = vec![HEADER.map(str::to_owned)];
    let mut errors = String::new();
    for sample in samples {
        let points = sample.window(window_s);
        rows.push(row(&sample.member, points));
        errors.extend(error_line(&sample.member, points));
    }

    let tables = if fits(&rows) {
        columns(&rows)
    } else {
        let requests = columns(&select(&rows, REQUEST_COLUMNS));
        requests + "\n" + &columns(&select(&rows, RESOURCE_COLUMNS))
    };
    format!(
        "{tables}Rates, latencies and CPU of the last {}.\n{errors}",
        format::duration(window_s * 1000)
    )
}

/// Returns the mean of a value; `None` without points.
fn mean(points: &[HistoryPoint], value: impl Fn(&HistoryPoint) -> f64) -> Option<f64> {
    let sum: f64 = points.iter().map(value).sum();
    (!points.is_empty()).then(|| sum / points.len() as f64)
}

/// Returns a member's table row, with dashes for unavailable metrics.
fn row(member: &MemberStatus, points: &[HistoryPoint]) -> [String; COLUMNS] {
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let rate = |value: fn(&HistoryPoint) -> f64| {
        cell(mean(points, value).map(|per_s| format::frequency(per_s, "")))
    };
    let p99 = |latency: Latency| {
        let quantiles = latency.over(points, 1);
        cell(quantiles.map(|quantiles| format::millis(quantiles.p99_ms)))
    };

    let last = points.last();
    // The history has 0 for memory that was not measured.
    let memory_bytes = last
        .map(|point| point.memory_bytes)
        .filter(|bytes| *bytes > 0);

    [
        escape_for_terminal(&member_label(member)),
        role(member).to_owned(),
        rate(|point| point.requests.range),
        rate(|point| point.requests.put),
        rate(|point| point.requests.delete),
        rate(|point| point.requests.txn),
        rate(|point| point.requests.lease + point.requests.watch + point.requests.other),
        rate(|point| point.errors_per_s),
        p99(Latency::Read),
        p99(Latency::Commit),
        cell(mean(points, |point| point.cpu_percent / 100.0).map(format::percent)),
        cell(memory_bytes.map(format::bytes)),
        cell(last.map(|point| format::bytes(point.db_size))),
        cell(last.map(|point| format::count(u64::from(point.watchers)))),
    ]
}

/// Returns a line with the status codes of a member's failed requests, if there are any.
fn error_line(member: &MemberStatus, points: &[HistoryPoint]) -> Option<String> {
    let mut rates: BTreeMap<&str, f64> = BTreeMap::new();
    for error in points.iter().flat_map(|point| &point.errors) {
        *rates.entry(error.name()).or_default() += error.per_s / points.len() as f64;
    }

    let codes: Vec<_> = rates
        .into_iter()
        .map(|(code, per_s)| format!("{code} {}", format::frequency(per_s, "")))
        .collect();
    let name = escape_for_terminal(&member_label(member));
    (!codes.is_empty()).then(|| format!("Errors on {name}: {}\n", codes.join(", ")))
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::LatencyQuantiles;

    use super::*;

    /// Returns a minute of `b`, which has a put every `interval_s` seconds. The first one takes 800 ms.
    fn minute(interval_s: u64, end_unix_s: u64) -> Sample {
        let point = |unix_s: u64| {
            let mut point = HistoryPoint {
                unix_s,
                ..HistoryPoint::default()
            };
            if unix_s.is_multiple_of(interval_s) {
                let ms = if unix_s == interval_s { 800.0 } else { 3.0 };
                point.requests.put = 1.0;
                point.commit = Some(LatencyQuantiles {
                    p50_ms: ms,
                    p99_ms: ms,
                });
            }
            point
        };

        let member = MemberStatus {
            name: "b".into(),
            ..MemberStatus::default()
        };
        let points: Vec<_> = (1..=60).map(point).collect();
        Sample::new(member, &points, end_unix_s)
    }

    #[test]
    fn quiet_cluster_shows_the_last_minute() {
        let text = table(&[minute(25, 60)]);
        for expected in ["2/min", "800 ms", "of the last 1 min."] {
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn busy_cluster_shows_the_last_seconds() {
        let samples: Vec<_> = (0..5).map(|_| minute(1, 60)).collect();
        let text = table(&samples);
        for expected in ["1/s", "3.00 ms", "of the last 5 s."] {
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn member_that_stopped_reporting_has_dashes() {
        let sample = minute(1, 70);
        let row = row(&sample.member, sample.window(QUIET_WINDOW_S));
        assert_eq!(row[..2], ["b", "follower"]);
        assert_eq!(row[2..], ["-"; COLUMNS - 2]);
    }
}
