//! `kvorum logs`: prints the recent log lines of all members, merged by time.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use kvorum_admin_api::queries::LogQuery;
use kvorum_admin_api::{LogLevel, LogPage, MemberId, MemberReport, MemberResponse, endpoints};
use kvorum_daemon::exit::ProcessExit;
use serde_json::json;

use crate::client::EndpointArgs;
use crate::output::escape::escape_for_terminal;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    /// Minimum level
    #[arg(long, default_value = "debug", value_parser = level_parser())]
    level: LogLevel,
    /// Show only lines that contain this text
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    filter: String,
    /// Keep printing new lines
    #[arg(long, short)]
    follow: bool,
    /// Print JSON, one object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

fn level_parser() -> impl TypedValueParser<Value = LogLevel> {
    PossibleValuesParser::new(["debug", "info", "warn", "error"])
        .try_map(|name| serde_json::from_value(name.into()))
}

impl LogsArgs {
    pub(crate) fn run(self) -> Result<ProcessExit> {
        let client = self.cluster.client()?;
        let mut query = LogQuery {
            level: self.level,
            text: self.filter,
            ..LogQuery::default()
        };
        let mut reader = Reader {
            is_json: self.json,
            ..Reader::default()
        };
        loop {
            query.after = reader.after();
            let reports = client.call(endpoints::ListLogLines, &query)?;

            // A write fails when the reading end of a pipe has been closed.
            let written = io::stdout().write_all(reader.merge(reports).as_bytes());
            if !self.follow || written.is_err() {
                return Ok(ProcessExit::Success);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Position in each member's log.
#[derive(Debug, Default)]
struct Reader {
    /// Number of the last line read, by member ID.
    positions: BTreeMap<MemberId, u64>,
    /// IDs of the members whose failure to respond has been reported.
    missing: BTreeSet<MemberId>,
    is_json: bool,
}

impl Reader {
    fn after(&self) -> String {
        let positions = self
            .positions
            .iter()
            .map(|(id, last)| format!("{id}:{last}"));
        positions.collect::<Vec<_>>().join(",")
    }

    /// Returns the new lines, oldest first. Gaps are reported on standard error.
    fn merge(&mut self, reports: Vec<MemberReport<LogPage>>) -> String {
        let mut lines = Vec::new();
        for report in reports {
            let name = escape_for_terminal(&report.member_name);
            let page = match report.response {
                MemberResponse::Report(page) => page,
                MemberResponse::Missing(reason) => {
                    if self.missing.insert(report.member_id) {
                        eprintln!(
                            "kvorum: no log lines from {name}: {}",
                            escape_for_terminal(&reason)
                        );
                    }
                    continue;
                }
            };

            self.missing.remove(&report.member_id);
            if self.positions.insert(report.member_id, page.last).is_some() && page.is_truncated {
                eprintln!(
                    "kvorum: lines from {name} may be missing: it restarted or its log buffer overflowed"
                );
            }
            lines.extend(page.lines.into_iter().map(|line| {
                let (time, level) = (&line.time, line.level.name());
                let text = if self.is_json {
                    let (component, text) = (&line.component, &line.text);
                    let member = &report.member_name;
                    json!({ "time": time, "level": level, "member": member, "component": component, "text": text }).to_string()
                } else {
                    escape_for_terminal(&format!("{time} {level:<5} {name} {}: {}", line.component, line.text))
                };
                (line.time, text)
            }));
        }

        // The sort is stable, so lines with equal timestamps keep their order.
        lines.sort_by(|a, b| a.0.cmp(&b.0));
        lines.into_iter().map(|(_, text)| text + "\n").collect()
    }
}
