//! `kvorum doctor`: checks the machine, the cluster, the certificates, and the settings and files of a member against a
//! security benchmark. It changes nothing and needs no running member.

mod cis;
mod config_match;
mod expiry;
mod finding;
mod machine;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use clap::{ArgMatches, Command};

use super::{path, path_of, print, service, switch};
use crate::commands::output::time;
use crate::config::{self, CONFIG};
use crate::data_dir::files::MEMBER;
use crate::exit::ProcessExit;
use crate::{cli_flags, commands};
use cis::CheckInput;
use finding::Finding;

const CIS: &str = "cis";
const CERTIFICATES: &str = "certificates";
/// First line of the report, as the options of a running member cannot be read.
const JUDGED: &str = "checked with the settings given to this command (flags, KVORUM_ variables, --config): use those \
                      of the member";
/// Path of the Kubernetes CA in kubeadm installations.
const KUBERNETES_CA: &str = "/etc/kubernetes/pki/ca.crt";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    let command = Command::new("doctor")
        .about("Check this machine and its member, and say what to do about each problem; nothing is changed")
        .after_help(
            "Checks the disk, the clock, the ports or the cluster, the certificates, and a security benchmark. As root, it \
             checks the installed service; elsewhere, give the settings that the member runs with (flags, variables, \
             --config FILE). Prints one line per check. Exit code: 0 if all pass, 1 if one fails, 2 if the settings are \
             invalid.",
        )
        .arg(switch(
            CIS,
            "Only the lines of the CIS Kubernetes benchmark that are about etcd: 1.1.7, 1.1.8, 1.1.11, 1.1.12, 2.1-2.7",
        ))
        .arg(switch(
            CERTIFICATES,
            "Only the certificates of the member: one with less than a sixth of its lifetime left fails",
        ))
        .arg(
            path(
                "kubernetes-ca",
                "FILE",
                "PEM certificates of the Kubernetes certificate authority",
            )
            .default_value(KUBERNETES_CA),
        );
    cli_flags::with_flags(command)
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let mut flags = cli_flags::flags(matches);
    let has_config = flags.iter().any(|(name, _)| *name == CONFIG.name);
    if !has_config && service::is_ours() && service::is_meant(&flags) {
        flags.push((CONFIG.name, service::CONFIG_FILE.to_owned()));
    }

    let named = flags.iter().find(|(name, _)| *name == CONFIG.name);
    let named = named.map(|(_, path)| PathBuf::from(path));
    let settings = match config::read(flags, std::env::vars_os()) {
        Ok(settings) => settings,
        Err(problems) => {
            problems.iter().for_each(|problem| {
                commands::failed(problem);
            });
            return ProcessExit::InvalidConfig;
        }
    };

    let config = named.or_else(|| std::env::var_os(CONFIG.variable()).map(PathBuf::from));
    let subject = CheckInput {
        settings: &settings,
        config: config.filter(|path| !path.as_os_str().is_empty()),
        kubernetes_ca: path_of(matches, "kubernetes-ca"),
    };

    let cis = matches.get_flag(CIS);
    let certificates = matches.get_flag(CERTIFICATES);
    let all = !cis && !certificates;
    let has_member = settings.data_dir.join(MEMBER).exists();
    let mut findings = Vec::new();
    if all {
        findings.extend(machine::check(&settings));
    }

    if all && has_member || certificates {
        findings.extend(expiry::check(&settings, time::now()));
    }

    let shown = |line: &Finding| (line.to_string(), line.verdict.is_err());
    let mut lines: Vec<_> = findings.iter().map(shown).collect();
    if all && has_member || cis {
        let checked = cis::check(&subject);
        lines.extend(checked.iter().map(|l| (l.to_string(), l.verdict.is_err())));
    }

    let failed = lines.iter().filter(|(_, fails)| *fails).count();
    print(&report(&lines));
    match failed {
        0 => ProcessExit::Stopped,
        _ => ProcessExit::CheckFailed,
    }
}

/// Formats the report from its lines and whether each has failed.
fn report(lines: &[(String, bool)]) -> String {
    let failed = lines.iter().filter(|(_, fails)| *fails).count();
    let all: String = lines.iter().map(|(line, _)| format!("{line}\n")).collect();
    let sum = match failed {
        0 => format!("all {} lines pass", lines.len()),
        _ => format!("{failed} of {} lines fail", lines.len()),
    };
    format!("{JUDGED}\n{all}{sum}\n")
}
