//! `kvorum top`: what each member does, every second.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use std::time::Duration;

use clap::{ArgMatches, Command};
use kvorum_console::admin_socket::{self, AdminSocketError};
use kvorum_console_api::health::member_label;
use kvorum_console_api::{HistoryPoint, MemberStatus, format};

use super::endpoint::data_dir;
use super::status::{columns, role};
use super::{failed, text};
use crate::commands::output::escape::escape_for_terminal;
use crate::exit::ProcessExit;

const COUNT: &str = "count";
const INTERVAL: Duration = Duration::from_secs(1);
/// Moves to the first line and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";
const HEAD: [&str; 9] = [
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

/// Returns the command line definition.
pub(super) fn command() -> Command {
    Command::new("top")
        .about("Show requests, latency and sizes of each member, every second")
        .after_help("Writes and reads are those of the last second; commit is the time from the arrival of a write to its answer.")
        .arg(super::member_dir(
            "Of the member that runs on this machine [default: $KVORUM_DATA_DIR or /var/lib/kvorum]",
        ))
        .arg(
            text(COUNT, "N", "End after N times")
                .short('n')
                .value_parser(clap::value_parser!(u64).range(1..)),
        )
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let data_dir = data_dir(matches);
    let count = matches.get_one(COUNT).copied().unwrap_or(u64::MAX);
    let clear = if io::stdout().is_terminal() {
        CLEAR
    } else {
        ""
    };

    for shown in 0..count {
        if shown > 0 {
            std::thread::sleep(INTERVAL);
        }

        let table = match table(&data_dir) {
            Ok(table) => format!("{clear}{table}"),
            Err(error) => return failed(&error),
        };

        // Nobody reads it any more.
        if io::stdout().write_all(table.as_bytes()).is_err() {
            break;
        }
    }

    ProcessExit::Stopped
}

fn table(data_dir: &Path) -> Result<String, AdminSocketError> {
    let members = admin_socket::status(data_dir)?.overview.members;
    let figures = admin_socket::figures(data_dir)?;
    let rows = members.iter().map(|member| {
        let is_same = |id: &str| id.trim_start_matches('0') == member.id.trim_start_matches('0');
        let report = figures.iter().find(|report| is_same(&report.member_id));
        row(member, report.and_then(|report| report.report()))
    });
    let rows: Vec<_> = [HEAD.map(str::to_owned)].into_iter().chain(rows).collect();
    Ok(columns(&rows))
}

/// Returns the cells of a member; those of one that does not answer are empty.
fn row(member: &MemberStatus, figures: Option<&HistoryPoint>) -> [String; 9] {
    let figure =
        |format: &dyn Fn(&HistoryPoint) -> String| figures.map_or_else(|| "-".to_owned(), format);
    let commit = |part: fn(&kvorum_console_api::LatencyQuantiles) -> f64| {
        let commit = figures.and_then(|figures| figures.commit.as_ref());
        commit.map_or_else(|| "-".to_owned(), |commit| format::millis(part(commit)))
    };

    [
        escape_for_terminal(&member_label(member)),
        role(member).to_owned(),
        figure(&|f| format::rate(f.puts_per_s)),
        figure(&|f| format::rate(f.gets_per_s)),
        commit(|commit| commit.p50_ms),
        commit(|commit| commit.p99_ms),
        figure(&|f| format::bytes(f.db_size)),
        figure(&|f| format::bytes(f.memory)),
        figure(&|f| format::count(u64::from(f.watchers))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_does_not_answer_has_no_figures() {
        let member = MemberStatus {
            name: "b".into(),
            ..MemberStatus::default()
        };
        let row = row(&member, None);
        assert_eq!(row, ["b", "follower", "-", "-", "-", "-", "-", "-", "-"]);
    }
}
