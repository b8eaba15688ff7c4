//! `kvorum doctor`: checks the host, the cluster and the certificates, and audits a member against the CIS benchmark.
//! It is read-only and works without a running member.

mod cis;
mod config_match;
mod expiry;
mod finding;
mod host;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;

use super::{print, read_settings, service};
use crate::cli_flags::SettingFlags;
use crate::commands::output::time;
use crate::config::CONFIG;
use crate::data_dir::files::MEMBER;
use crate::exit::ProcessExit;
use cis::CheckInput;

/// First line of the report. The settings of a running member cannot be read, so they may differ from those checked.
const HEADER: &str = "checked with the settings passed to this command (flags, KVORUM_ variables, --config); they must \
                      match the member's";

const AFTER_HELP: &str = "\
Checks the disk, clock, ports or cluster health, certificates and CIS benchmark, and prints one line
per check. Nothing is modified. As root, it checks the installed service; otherwise, pass the
member's settings (flags, environment variables or --config).

Exit code: 0 if all checks pass, 1 if any fails, 2 if the settings are invalid.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DoctorArgs {
    /// Run only the etcd checks of the CIS Kubernetes Benchmark (1.1.7, 1.1.8, 1.1.11, 1.1.12, 2.1-2.7)
    #[arg(long)]
    cis: bool,
    /// Check only certificate expiry; a certificate fails with less than a sixth of its lifetime left
    #[arg(long)]
    certificates: bool,
    /// Kubernetes CA certificates (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/kubernetes/pki/ca.crt"
    )]
    kubernetes_ca: PathBuf,
    #[command(flatten)]
    settings: SettingFlags,
}

impl DoctorArgs {
    pub(super) fn run(self) -> Result<ProcessExit> {
        let mut flags = self.settings.flags;
        let has_config = flags.iter().any(|(name, _)| *name == CONFIG.name);
        if !has_config && service::can_manage() && service::is_targeted_by(&flags) {
            flags.push((CONFIG.name, service::CONFIG_FILE.to_owned()));
        }

        let mut settings = read_settings(&flags)?;
        if kvorum_member::arbiter::is_marked(&settings.data_dir) {
            settings.make_arbiter();
        }

        let config_file = flags
            .iter()
            .find(|(name, _)| *name == CONFIG.name)
            .map(|(_, path)| PathBuf::from(path))
            .or_else(|| std::env::var_os(CONFIG.variable()).map(PathBuf::from));
        let input = CheckInput {
            settings: &settings,
            config: config_file.filter(|path| !path.as_os_str().is_empty()),
            kubernetes_ca: self.kubernetes_ca,
        };

        let all = !self.cis && !self.certificates;
        let has_member = settings.data_dir.join(MEMBER).exists();
        let mut findings = Vec::new();
        if all {
            findings.extend(host::check(&settings));
        }
        if all && has_member || self.certificates {
            findings.extend(expiry::check(&settings, time::now()));
        }

        let mut lines: Vec<_> = findings
            .iter()
            .map(|finding| (finding.to_string(), finding.verdict.is_err()))
            .collect();
        if all && has_member || self.cis {
            let results = cis::check(&input);
            lines.extend(
                results
                    .iter()
                    .map(|result| (result.to_string(), result.verdict.is_err())),
            );
        }

        print(&report(&lines));
        if lines.iter().any(|(_, has_failed)| *has_failed) {
            Ok(ProcessExit::CheckFailed)
        } else {
            Ok(ProcessExit::Success)
        }
    }
}

/// Formats the report from pairs of a line and whether its check failed.
fn report(lines: &[(String, bool)]) -> String {
    let failed = lines.iter().filter(|(_, has_failed)| *has_failed).count();
    let body: String = lines.iter().map(|(line, _)| format!("{line}\n")).collect();
    let summary = match failed {
        0 => format!("all {} checks passed", lines.len()),
        _ => format!("{failed} of {} checks failed", lines.len()),
    };
    format!("{HEADER}\n{body}{summary}\n")
}
