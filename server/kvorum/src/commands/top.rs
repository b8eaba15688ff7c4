//! `kvorum top`: live metrics of each member, refreshed every second.

mod clients;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};
use kvorum_console::admin_socket::{self, AdminSocketError};
use kvorum_console_api::health::member_label;
use kvorum_console_api::{HistoryPoint, MemberStatus, format};

use super::endpoint::LocalMember;
use super::status::{columns, role};
use crate::commands::output::escape::escape_for_terminal;
use crate::exit::ProcessExit;

const INTERVAL: Duration = Duration::from_secs(1);
/// ANSI sequence that moves the cursor home and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";
const HEADER: [&str; 9] = [
    "NAME",
    "ROLE",
    "WRITES/S",
    "READS/S",
    "COMMIT P50",
    "P99",
    "DATABASE",
    "MEMORY",
    "WATCHERS",
];

const AFTER_HELP: &str = "\
Rates cover the last second. Commit latency is the time from receiving a write to responding to it.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    member: LocalMember,
    /// Show the busiest clients and key prefixes of the last minute
    #[arg(long)]
    clients: bool,
    /// Exit after N updates
    #[arg(short = 'n', long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
}

impl TopArgs {
    pub(super) fn run(self) -> Result<ProcessExit> {
        let data_dir = self.member.data_dir();
        let clear = if io::stdout().is_terminal() {
            CLEAR
        } else {
            ""
        };

        for iteration in 0..self.count.unwrap_or(u64::MAX) {
            if iteration > 0 {
                std::thread::sleep(INTERVAL);
            }

            let render = if self.clients { clients::tables } else { table };
            let output = format!("{clear}{}", render(&data_dir)?);
            // Stop when the reader closes the pipe.
            if io::stdout().write_all(output.as_bytes()).is_err() {
                break;
            }
        }

        Ok(ProcessExit::Success)
    }
}

fn table(data_dir: &Path) -> Result<String, AdminSocketError> {
    let members = admin_socket::status(data_dir)?.overview.members;
    let metrics = admin_socket::metrics(data_dir)?;
    let rows = members.iter().map(|member| {
        let is_same = |id: &str| id.trim_start_matches('0') == member.id.trim_start_matches('0');
        let report = metrics.iter().find(|report| is_same(&report.member_id));
        row(member, report.and_then(|report| report.report()))
    });
    let rows: Vec<_> = [HEADER.map(str::to_owned)]
        .into_iter()
        .chain(rows)
        .collect();
    Ok(columns(&rows))
}

/// Returns a member's table row, with dashes if its metrics are unavailable.
fn row(member: &MemberStatus, metrics: Option<&HistoryPoint>) -> [String; 9] {
    let cell =
        |format: &dyn Fn(&HistoryPoint) -> String| metrics.map_or_else(|| "-".to_owned(), format);
    let commit = |quantile: fn(&kvorum_console_api::LatencyQuantiles) -> f64| {
        let commit = metrics.and_then(|metrics| metrics.commit.as_ref());
        commit.map_or_else(|| "-".to_owned(), |commit| format::millis(quantile(commit)))
    };

    [
        escape_for_terminal(&member_label(member)),
        role(member).to_owned(),
        cell(&|point| format::rate(point.puts_per_s)),
        cell(&|point| format::rate(point.gets_per_s)),
        commit(|commit| commit.p50_ms),
        commit(|commit| commit.p99_ms),
        cell(&|point| format::bytes(point.db_size)),
        cell(&|point| format::bytes(point.memory)),
        cell(&|point| format::count(u64::from(point.watchers))),
    ]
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
        assert_eq!(row, ["b", "follower", "-", "-", "-", "-", "-", "-", "-"]);
    }
}
