//! `kvorum status`: health of the cluster and its members, as the member on this machine sees them.

use clap::{ArgMatches, Command};
use kvorum_backup::format_time;
use kvorum_console::admin_socket::{self, StatusReport};
use kvorum_console_api::health::{Severity, member_label};
use kvorum_console_api::{BackupReport, MemberRole, MemberStatus, Overview, format};

use super::endpoint::data_dir;
use super::{failed, print, service, switch};
use crate::commands::output::escape::escape_for_terminal;
use crate::exit::ProcessExit;

const JSON: &str = "json";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    Command::new("status")
        .about("Show how the cluster is: each member, and what may still fail")
        .after_help("Ends with 0 if all is well, with 1 if something needs attention, with 7 if no member answers.")
        .arg(super::member_dir(
            "Of the member that runs on this machine [default: $KVORUM_DATA_DIR or /var/lib/kvorum]",
        ))
        .arg(switch(JSON, "Print everything as JSON"))
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let report = match admin_socket::status(&data_dir(matches)) {
        Ok(report) => report,
        Err(error) => return failed(&service::failure().unwrap_or_else(|| error.to_string())),
    };
    let text = if matches.get_flag(JSON) {
        match serde_json::to_string_pretty(&report) {
            Ok(text) => text + "\n",
            Err(error) => return failed(&error),
        }
    } else {
        describe(&report)
    };
    match (print(&text), report.health.severity) {
        (ProcessExit::Stopped, Severity::Warning | Severity::Critical) => ProcessExit::CheckFailed,
        (exit, _) => exit,
    }
}

fn describe(report: &StatusReport) -> String {
    let now_ms = report.overview.now.unix_ms;
    let mut rows =
        vec![["NAME", "ROLE", "STATE", "BEHIND", "VERSION", "CLIENT URLS"].map(str::to_owned)];
    rows.extend(
        report
            .overview
            .members
            .iter()
            .map(|member| row(member, now_ms)),
    );

    let notices = report
        .overview
        .notices
        .iter()
        .filter(|notice| **notice != report.health);
    let findings = std::iter::once(&report.health).chain(notices);
    let findings = findings.map(|finding| {
        format!(
            "{}: {}\n",
            finding.title,
            escape_for_terminal(&finding.reason)
        )
    });

    format!(
        "{}\n{}\n{}\n{}",
        findings.collect::<String>(),
        columns(&rows),
        describe_feature_level(&report.overview),
        report
            .backups
            .as_ref()
            .map(describe_backups)
            .unwrap_or_default()
    )
}

/// Formats rows with columns of equal width.
pub(super) fn columns<const N: usize>(rows: &[[String; N]]) -> String {
    let widths: [usize; N] = std::array::from_fn(|column| {
        let widths = rows.iter().map(|row| row[column].chars().count());
        widths.max().unwrap_or_default()
    });
    let line = |row: &[String; N]| {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

fn describe_feature_level(overview: &Overview) -> String {
    let status = overview.feature_level;
    let level = status.level;
    if let (Some(next), Some(remaining_ms)) = (status.next_level, status.remaining_ms) {
        return format!(
            "Feature level {level}; rises to {next} in {}, or with `kvorum upgrade --finalize`. Rollback is possible \
             until then.",
            format::duration(remaining_ms)
        );
    }

    let levels = overview
        .members
        .iter()
        .filter_map(|member| member.feature_level_max);
    match levels.max().filter(|highest| *highest > level) {
        Some(highest) => format!(
            "Feature level {level}; level {highest} requires that all members are upgraded and connected."
        ),
        None => format!("Feature level {level}"),
    }
}

fn describe_backups(backups: &BackupReport) -> String {
    let proven = backups.proven_unix_ms.and_then(|it| i64::try_from(it).ok());
    let place = escape_for_terminal(&backups.place);
    let problem = backups.problem.as_deref().map(escape_for_terminal);
    let problem = problem
        .map(|it| format!("Last problem: {it}\n"))
        .unwrap_or_default();
    if backups.is_paused && proven.is_none() {
        return format!("Backups in {place}: state unknown\n{problem}");
    }

    let proven = proven.map_or_else(|| "never yet".to_owned(), format_time);
    let archived = format::signed(backups.archived_revision);
    let waiting = match backups.waiting_files {
        0 => String::new(),
        files => format!(
            ", {} files with changes wait on the member",
            format::count(files)
        ),
    };
    format!(
        "Backups in {place}: last proven restorable {proven}, saved to revision {archived}{waiting}\n{problem}"
    )
}

/// Returns the name of a member's role.
pub(super) const fn role(member: &MemberStatus) -> &'static str {
    match member.role {
        MemberRole::Leader => "leader",
        MemberRole::Follower => "follower",
        MemberRole::Learner => "learner",
    }
}

fn row(member: &MemberStatus, now_ms: u64) -> [String; 6] {
    let state = match member.silent_since_unix_ms {
        Some(since_ms) if member.name.is_empty() => {
            format!(
                "not started yet ({})",
                format::duration(now_ms.saturating_sub(since_ms))
            )
        }
        Some(since_ms) => format!(
            "no answer for {}",
            format::duration(now_ms.saturating_sub(since_ms))
        ),
        None if member.is_self => "running, this member".to_owned(),
        None => "running".to_owned(),
    };

    let behind = member
        .behind
        .filter(|_| member.silent_since_unix_ms.is_none());
    [
        escape_for_terminal(&member_label(member)),
        role(member).to_owned(),
        state,
        behind.map_or_else(|| "-".to_owned(), format::count),
        escape_for_terminal(member.version.as_deref().unwrap_or("-")),
        escape_for_terminal(&member.client_urls.join(",")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_member_is_told_with_its_time() {
        let member = MemberStatus {
            name: "b".into(),
            silent_since_unix_ms: Some(1000),
            behind: Some(4),
            ..MemberStatus::default()
        };
        assert_eq!(
            row(&member, 13_000)[..4],
            ["b", "follower", "no answer for 12 s", "-"]
        );
    }
}
