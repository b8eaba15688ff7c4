//! `kvorum ctl`: etcdctl's commands, using the local member's certificates by default.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use clap::Command;
use kvorum_admin_api::endpoints;
use kvorum_admin_api::health::{Severity, summarize};
use kvorum_ctl::{CompleteAdvice, EndpointOptions, FindEndpoints};
use kvorum_daemon::error_chain::error_chain;

use crate::client::{AdminClient, ClientError, find_endpoints, local_data_dir};
use crate::etcdutl::SnapshotFileCommand;
use crate::output::escape::escape_for_terminal;

/// Time for which a failed command waits for the local member to name the cause.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// When invoked under this name, the binary behaves as etcdctl.
const ETCDCTL: &str = "etcdctl";
/// Commands that are also available without the `ctl` prefix, and have their own completions and man pages. Each has its
/// description in kvorum's help.
const SHORTCUTS: [(&str, &str); 4] = [
    ("get", "Print a key, or a range of keys"),
    ("put", "Set the value of a key"),
    ("del", "Delete a key, or a range of keys"),
    ("watch", "Print the changes of keys as they happen"),
];
/// Like [`SHORTCUTS`], but without those.
pub(crate) const UNLISTED_SHORTCUTS: [&str; 15] = [
    "alarm",
    "auth",
    "check",
    "compaction",
    "defrag",
    "downgrade",
    "elect",
    "endpoint",
    "lease",
    "lock",
    "make-mirror",
    "move-leader",
    "role",
    "txn",
    "user",
];
/// Abbreviation of `compaction` that etcd's documentation uses. etcdctl's parser accepts it as a prefix.
const COMPACT: &str = "compact";

/// Returns the command line definitions, for help and completions.
pub(crate) fn commands() -> Vec<Command> {
    let all = kvorum_ctl::command::<SnapshotFileCommand>();
    let shortcuts =
        SHORTCUTS.map(|(name, about)| Some(all.find_subcommand(name)?.clone().about(about)));
    shortcuts.into_iter().flatten().chain([all]).collect()
}

/// Runs the command if it is one of etcdctl's. These have their own parser, to match etcdctl's errors and exit codes.
pub(crate) fn run(
    args: impl Iterator<Item = OsString>,
    complete: CompleteAdvice,
) -> Option<ExitCode> {
    let args = ctl_args(args.collect())?;
    let find: FindEndpoints =
        |access| find_endpoints(access).map_err(|error| error_chain(&error).into());
    Some(kvorum_ctl::run::<SnapshotFileCommand>(
        args,
        find,
        explain_failure,
        complete,
    ))
}

/// Returns the first line of `kvorum status`, if the command was meant for the local member and that line is an alert.
fn explain_failure(options: &EndpointOptions) -> Option<String> {
    let data_dir = local_data_dir(options)?;

    // A frozen member never responds. The thread then ends with the process.
    let (sender, receiver) = mpsc::channel();
    let query = move || {
        sender
            .send(AdminClient::local(&data_dir).get(endpoints::GetOverview))
            .is_ok()
    };
    thread::Builder::new().spawn(query).ok()?;

    let cause = match receiver.recv_timeout(EXPLAIN_TIMEOUT).ok()? {
        Ok(overview) => {
            let health = summarize(&overview);
            (health.severity != Severity::Good)
                .then(|| format!("{}: {}", health.title, health.reason))?
        }
        Err(error @ (ClientError::Fenced(_) | ClientError::AwaitingReplacement(_))) => {
            error.to_string()
        }
        Err(_) => return None,
    };
    Some(escape_for_terminal(&cause.replace('\n', ". ")))
}

/// Returns `true` if `kvorum WORD` is one of etcdctl's commands.
pub(crate) fn is_command(word: &str) -> bool {
    SHORTCUTS.iter().any(|(name, _)| *name == word)
        || UNLISTED_SHORTCUTS.contains(&word)
        || [COMPACT, "ctl"].contains(&word)
}

/// Returns the arguments for etcdctl's parser, starting with the program name.
fn ctl_args(mut args: Vec<OsString>) -> Option<Vec<OsString>> {
    let program = args
        .first()
        .and_then(|program| Path::new(program).file_name());
    if program == Some(OsStr::new(ETCDCTL)) {
        args[0] = ETCDCTL.into();
        return Some(args);
    }

    let command = args.get(1)?.to_str()?;
    if command == "ctl" {
        args.splice(..2, ["kvorum ctl".into()]);
    } else if is_command(command) {
        args[0] = "kvorum".into();
    } else {
        return None;
    }

    Some(args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dispatches_only_etcdctl_commands() {
        for (args, expected) in [
            ("/usr/bin/etcdctl member list", Some("etcdctl|member|list")),
            ("./kvorum ctl get a", Some("kvorum ctl|get|a")),
            ("kvorum get a", Some("kvorum|get|a")),
            ("kvorum user list", Some("kvorum|user|list")),
            ("kvorum compact 5", Some("kvorum|compact|5")),
            ("kvorum migrate import", None),
            ("kvorum member list", None),
            ("kvorum", None),
        ] {
            let found = ctl_args(args.split(' ').map(OsString::from).collect())
                .map(|args| args.join(OsStr::new("|")));
            assert_eq!(found, expected.map(OsString::from), "{args}");
        }
    }
}
