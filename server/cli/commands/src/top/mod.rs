//! `kvorum top`: live metrics of each member, refreshed every second.

mod clients;

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};
use kvorum_admin_api::health::member_label;
use kvorum_admin_api::queries::{HistoryQuery, TrafficQuery};
use kvorum_admin_api::{HistoryPoint, MemberStatus, Overview, RequestRates, endpoints, format};
use kvorum_daemon::exit::ProcessExit;
use serde::Serialize;

use crate::client::{AdminClient, ClientError, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::report::{JsonFlag, columns};
use crate::status::role;

const INTERVAL: Duration = Duration::from_secs(1);
/// ANSI sequence that moves the cursor home and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";
const HEADER: [&str; COLUMNS] = [
    "NAME",
    "ROLE",
    "RANGE/S",
    "PUT/S",
    "DELETE/S",
    "TXN/S",
    "OTHER/S",
    "ERRORS/S",
    "READ P99",
    "WRITE P99",
    "CPU",
    "MEMORY",
    "DATABASE",
    "WATCHERS",
];
const COLUMNS: usize = 14;

const AFTER_HELP: &str = "\
Rates are the successful requests that each member served in the last second; OTHER includes leases and watches.
Failed requests count only as errors, and their status codes are listed below the table.
Latency is the time from receiving a request to responding to it. CPU is in percent of one core.";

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
        let clear = if io::stdout().is_terminal() && !self.json.is_set {
            CLEAR
        } else {
            ""
        };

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
}

fn samples(client: &AdminClient) -> Result<Vec<Sample>, ClientError> {
    let Overview { members, .. } = client.get(endpoints::GetOverview)?;
    // Three seconds are sure to contain a point of every member.
    let history = client.call(
        endpoints::GetMetricsHistory,
        &HistoryQuery {
            span_s: 3,
            ..HistoryQuery::default()
        },
    )?;

    let sample = |member: MemberStatus| {
        let mut reports = history.members.iter();
        let report = reports.find(|report| report.member_id == member.id);
        let metrics = report.and_then(|report| report.report()?.last()).cloned();
        Sample { member, metrics }
    };
    Ok(members.into_iter().map(sample).collect())
}

fn table(samples: &[Sample]) -> String {
    let mut rows = vec![HEADER.map(str::to_owned)];
    let mut errors = String::new();
    for Sample { member, metrics } in samples {
        rows.push(row(member, metrics.as_ref()));
        errors.extend(metrics.as_ref().and_then(|point| error_line(member, point)));
    }

    columns(&rows) + &errors
}

/// Returns a member's table row, with dashes for unavailable metrics.
fn row(member: &MemberStatus, metrics: Option<&HistoryPoint>) -> [String; COLUMNS] {
    let cell = |format: &dyn Fn(&HistoryPoint) -> Option<String>| {
        metrics.and_then(format).unwrap_or_else(|| "-".to_owned())
    };
    let rate =
        |rate: fn(RequestRates) -> f64| cell(&|point| Some(format::rate(rate(point.requests))));

    [
        escape_for_terminal(&member_label(member)),
        role(member).to_owned(),
        rate(|requests| requests.range),
        rate(|requests| requests.put),
        rate(|requests| requests.delete),
        rate(|requests| requests.txn),
        rate(|requests| requests.lease + requests.watch + requests.other),
        cell(&|point| Some(format::rate(point.errors_per_s))),
        cell(&|point| Some(format::millis(point.read?.p99_ms))),
        cell(&|point| Some(format::millis(point.commit?.p99_ms))),
        cell(&|point| Some(format::percent(point.cpu_percent / 100.0))),
        cell(&|point| Some(format::bytes(point.memory_bytes))),
        cell(&|point| Some(format::bytes(point.db_size))),
        cell(&|point| Some(format::count(u64::from(point.watchers)))),
    ]
}

/// Returns a line with the status codes of a member's failed requests, if there are any.
fn error_line(member: &MemberStatus, point: &HistoryPoint) -> Option<String> {
    let codes = point.errors.iter();
    let codes: Vec<_> = codes
        .map(|error| format!("{} {}/s", error.name(), format::rate(error.per_s)))
        .collect();
    let name = escape_for_terminal(&member_label(member));
    (!codes.is_empty()).then(|| format!("Errors on {name}: {}\n", codes.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_without_metrics_has_dashes() {
        let member = MemberStatus {
            name: "b".into(),
            ..MemberStatus::default()
        };
        let row = row(&member, None);
        assert_eq!(row[..2], ["b", "follower"]);
        assert_eq!(row[2..], ["-"; COLUMNS - 2]);
    }
}
