//! `kvorum doctor`: checks the host, the cluster, the certificates and the file permissions.
//! It is read-only and works without a running member.

mod bundle;
mod encryption;
mod expiry;
mod finding;
mod host;
mod permissions;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use finding::{Finding, Outcome};
use kvorum_daemon::exit::ProcessExit;
use kvorum_settings::CONFIG;
use kvorum_storage::data_dir::{IDENTITY, Marker};
use kvorum_types::Timestamp;
use serde_json::{Value, json};

use crate::output::escape::escape_lines;
use crate::output::file::output_file_parser;
use crate::output::report::JsonFlag;
use crate::output::terminal::{self, Tone, fit};
use crate::setting_flags::SettingFlags;
use crate::{print, print_advice, read_settings, service};

/// First line of the report. The settings of a running member cannot be read, so they may differ from those checked.
const HEADER: &str = "checked with the settings passed to this command (flags, KVORUM_ variables, --config); they must \
                      match the member's";

const AFTER_HELP: &str = "\
Checks the disk and its encryption, clock, ports or cluster health, certificates and permissions,
and prints one line per check. Nothing is modified. As root, it checks the installed service;
otherwise, pass the member's settings (flags, environment variables or --config).

A check that does not apply or cannot run is marked SKIP, and advice is marked NOTE.
Of the file permissions, only failures are listed, unless you pass --json or --bundle.

A support bundle contains the version, host facts, these findings, cluster status, health checks,
settings, metrics and recent log messages. It includes member names, addresses and file paths, but no
keys, values or secrets; error texts and most log fields are omitted, because they can quote them.

Exit code: 0 if no check fails, 1 if any fails, 2 if the settings are invalid.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DoctorArgs {
    /// Check only certificate expiry; a certificate fails with less than a sixth of its lifetime left
    #[arg(long)]
    certificates: bool,
    /// Also write a support archive (.tar.gz) without keys, values or secrets to this new file
    #[arg(long, value_name = "FILE", conflicts_with = "json", value_parser = output_file_parser())]
    bundle: Option<PathBuf>,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    settings: SettingFlags,
}

impl DoctorArgs {
    pub(crate) fn run(self) -> Result<ProcessExit> {
        let mut flags = self.settings.flags;
        if service::can_manage() && service::is_targeted_by(&flags) {
            flags = service::with_config_file(&flags);
        }

        let mut settings = read_settings(&flags)?;
        if Marker::Arbiter.is_set(&settings.data_dir) {
            settings.make_arbiter();
        }

        let config_file = flags
            .iter()
            .find(|(name, _)| *name == CONFIG.name)
            .map(|(_, path)| PathBuf::from(path))
            .or_else(|| std::env::var_os(CONFIG.variable()).map(PathBuf::from))
            .filter(|path| !path.as_os_str().is_empty());

        let all = !self.certificates;
        let has_member = settings.data_dir.join(IDENTITY).exists();
        let host = if all {
            host::check(&settings)
        } else {
            Vec::new()
        };

        // Checks of local files, whose details are only paths, modes and dates.
        let mut files = Vec::new();
        if has_member || self.certificates {
            for finding in expiry::check(&settings, Timestamp::now()) {
                files.push((finding.to_string(), Outcome::of(&finding.verdict)));
            }
        }
        if all && has_member {
            let lists_passed = self.json.is_set || self.bundle.is_some();
            for finding in permissions::check(&settings, config_file.as_deref()) {
                let outcome = Outcome::of(&finding.verdict);
                if lists_passed || outcome != Outcome::Pass {
                    files.push((finding.to_string(), outcome));
                }
            }
        }

        let format_lines = |format: fn(&Finding) -> String| -> Vec<(String, Outcome)> {
            let host = host
                .iter()
                .map(|finding| (format(finding), Outcome::of(&finding.verdict)));
            host.chain(files.iter().cloned()).collect()
        };
        let lines = format_lines(Finding::to_string);
        let findings: Vec<_> = lines.iter().map(finding_json).collect();
        let describe = |_: &Vec<Value>| match terminal::width() {
            Some(_) => report_for_terminal(&lines),
            None => report(&lines),
        };
        print_advice(&self.json.render(&findings, describe)?);

        if let Some(path) = &self.bundle {
            let missing = bundle::write(
                path,
                &settings,
                report(&format_lines(bundle::filter_finding)),
            )?;
            print(&format!("wrote the support bundle to {}\n", path.display()));
            if !missing.is_empty() {
                let missing = missing.join(", ");
                print(&format!(
                    "not included, because the member did not respond: {missing}\n"
                ));
            }
        }

        if lines.iter().any(|(_, outcome)| *outcome == Outcome::Fail) {
            Ok(ProcessExit::CheckFailed)
        } else {
            Ok(ProcessExit::Success)
        }
    }
}

fn finding_json((line, outcome): &(String, Outcome)) -> Value {
    let text = line.strip_prefix(outcome.label()).unwrap_or(line);
    json!({ "result": outcome.label().to_lowercase(), "text": text.trim_start() })
}

/// Formats the report from pairs of a line and the outcome of its check.
fn report(lines: &[(String, Outcome)]) -> String {
    let body: String = lines.iter().map(|(line, _)| format!("{line}\n")).collect();
    format!("{HEADER}\n{body}{}\n", summary(lines))
}

/// Like [`report`], but in color, and with each finding wrapped beside its outcome.
fn report_for_terminal(lines: &[(String, Outcome)]) -> String {
    let mut text = fit(&Tone::Muted.paint(HEADER), 0) + "\n";
    for (line, outcome) in lines {
        let label = outcome.label();
        let finding = escape_lines(line.strip_prefix(label).unwrap_or(line));
        let line = format!("{}{finding}\n", outcome.tone().paint(label));
        text += &fit(&line, label.len() + 1);
    }

    let has_failed = lines.iter().any(|(_, outcome)| *outcome == Outcome::Fail);
    let tone = if has_failed {
        Tone::Critical
    } else {
        Tone::Good
    };
    text + &tone.paint(&summary(lines)) + "\n"
}

fn summary(lines: &[(String, Outcome)]) -> String {
    let count = |wanted: Outcome| {
        lines
            .iter()
            .filter(|(_, outcome)| *outcome == wanted)
            .count()
    };
    let passed = count(Outcome::Pass);
    match (count(Outcome::Fail), count(Outcome::Skip)) {
        (0, 0) => format!("all {passed} checks passed"),
        (0, skipped) => format!("{passed} checks passed, {skipped} skipped"),
        (failed, 0) => format!("{failed} of {} checks failed", passed + failed),
        (failed, skipped) => format!(
            "{failed} of {} checks failed, {skipped} skipped",
            passed + failed
        ),
    }
}
