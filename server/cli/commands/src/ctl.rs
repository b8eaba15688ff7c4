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
use kvorum_ctl::{EndpointOptions, Resolver};

use crate::client::{AdminClient, ClientError, find_credentials, find_for_ctl, local_data_dir};
use crate::etcdutl::SnapshotFileCommand;
use crate::output::escape::escape_for_terminal;

/// Time for which a failed command waits for the local member to name the cause.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// When invoked under this name, the binary behaves as etcdctl.
const ETCDCTL: &str = "etcdctl";
/// Commands that are also available without the `ctl` prefix, and have their own completions and man pages. Each has its
/// description in kvorum's help.
pub(crate) const SHORTCUTS: [(&str, &str); 10] = [
    ("get", "Print a key, or a range of keys"),
    ("put", "Set the value of a key"),
    ("del", "Delete a key, or a range of keys"),
    ("watch", "Print the changes of keys as they happen"),
    ("txn", "Compare and change several keys atomically"),
    ("lease", "Grant, renew and revoke leases"),
    ("lock", "Hold a lock while a command runs"),
    ("user", "Manage users and their passwords"),
    ("role", "Manage roles and their permissions"),
    ("auth", "Enable and disable authentication"),
];
/// Like [`SHORTCUTS`], but without those.
pub(crate) const UNLISTED_SHORTCUTS: [&str; 9] = [
    "alarm",
    "check",
    "compaction",
    "defrag",
    "downgrade",
    "elect",
    "endpoint",
    "make-mirror",
    "move-leader",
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

/// Adds what only the completions list: the remaining shortcuts, and the global options of all.
pub(crate) fn complete_shortcuts(root: Command) -> Command {
    let all = kvorum_ctl::command::<SnapshotFileCommand>();
    let unlisted = UNLISTED_SHORTCUTS.map(|name| all.find_subcommand(name).cloned());

    root.subcommands(unlisted.into_iter().flatten())
        .mut_subcommands(|command| match command.get_name() {
            name if is_command(name) && name != all.get_name() => command.args(all.get_arguments()),
            _ => command,
        })
}

/// Runs the command if it is one of etcdctl's. These have their own parser, to match etcdctl's errors and exit codes.
pub(crate) fn run(
    args: impl Iterator<Item = OsString>,
    complete_advice: fn(&EndpointOptions, Option<&str>, &str) -> String,
) -> Option<ExitCode> {
    let args = ctl_args(args.collect())?;
    let resolver = Resolver {
        find_endpoints: find_for_ctl,
        find_credentials,
        explain_failure,
        complete_advice,
    };
    Some(kvorum_ctl::run::<SnapshotFileCommand>(args, resolver))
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
