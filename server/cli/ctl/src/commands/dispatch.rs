//! Parses etcdctl's command line and dispatches to a command.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ErrorKind};
use clap::{Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::{Shell, generate};

use crate::cobra::subcommands_first;
use crate::commands::check::Check;
use crate::commands::endpoints::Endpoints;
use crate::commands::keys::{Compaction, Del, Get, Put};
use crate::commands::leases::Lease;
use crate::commands::locks::{Elect, Lock};
use crate::commands::maintenance::{Alarm, Downgrade, Snapshot, SnapshotExtension, defragment};
use crate::commands::members::{Member, MoveLeader};
use crate::commands::mirror::MakeMirror;
use crate::commands::roles::Role;
use crate::commands::txn::Txn;
use crate::commands::users::{Auth, User};
use crate::commands::watch::Watch;
use crate::failure::{ERROR, Failure};
use crate::flags::{GlobalFlags, check_variables, like_etcdctl};
use crate::guard;
use crate::output::printer::print;
use crate::session::{Resolver, Session};
use crate::stderr::without_secrets;
use crate::tips::with_tip;

/// The etcdctl version that these commands imitate.
const VERSION: &str = "etcdctl version: 3.6.4\nAPI version: 3.6\n";
const HELP: &str = "\
Global options can also be set as environment variables, such as ETCDCTL_ENDPOINTS. None are needed on a member's host.
With --data-dir or --site, the variables with an address or credentials are ignored.

Exit codes:
  0    success
  1    error
  2    lease command or authentication failed
  3    invalid standard input
  4    unsupported option value
  5    watch canceled by the server, or snapshot interrupted
  128  missing or conflicting arguments";

/// Manage keys, leases, users and members; compatible with etcdctl 3.6
#[derive(Debug, Parser)]
#[command(name = "ctl", after_help = HELP)]
struct Ctl<S: SnapshotExtension> {
    #[command(flatten)]
    flags: GlobalFlags,
    #[command(subcommand)]
    verb: Verb<S>,
}

#[derive(Debug, Subcommand)]
enum Verb<S: SnapshotExtension> {
    /// Get a key or a range of keys
    Get(Get),
    /// Set the value of a key
    Put(Put),
    /// Delete a key or a range of keys
    Del(Del),
    /// Watch a key or a range of keys for changes
    Watch(Watch),
    /// Execute requests atomically, depending on comparisons
    Txn(Txn),
    /// Grant, renew and revoke leases
    #[command(subcommand)]
    Lease(Lease),
    /// Hold a lock while a command runs
    Lock(Lock),
    /// Participate in or observe a leader election
    Elect(Elect),
    /// Manage cluster membership
    #[command(subcommand)]
    Member(Member),
    /// Check individual members
    Endpoint(Endpoints),
    /// List and disarm alarms
    #[command(subcommand)]
    Alarm(Alarm),
    /// Defragment members to release free space
    Defrag {
        /// Defragment all members
        #[arg(long)]
        cluster: bool,
    },
    /// Compact the history before a revision
    Compaction(Compaction),
    /// Transfer leadership to another member
    MoveLeader(MoveLeader),
    /// Save, inspect and restore snapshots
    #[command(subcommand)]
    Snapshot(Snapshot<S>),
    /// Manage users
    #[command(subcommand)]
    User(User),
    /// Manage roles
    #[command(subcommand)]
    Role(Role),
    /// Enable and disable authentication
    #[command(subcommand)]
    Auth(Auth),
    /// Measure cluster performance or memory usage
    #[command(subcommand)]
    Check(Check),
    /// Continuously mirror keys to another cluster
    MakeMirror(MakeMirror),
    /// Manage a cluster downgrade
    #[command(
        subcommand,
        after_help = "To downgrade kvorum itself, install the previous package on every host, and run `kvorum upgrade`."
    )]
    Downgrade(Downgrade),
    /// Print the compatible etcdctl version
    Version,
    /// Print shell completions for etcdctl
    Completion {
        /// bash, zsh, fish or powershell
        shell: Shell,
    },
}

/// Returns the command line definition, for help and completions.
#[must_use]
pub fn command<S: SnapshotExtension>() -> Command {
    like_etcdctl(Ctl::<S>::command())
}

/// Runs a command line. The first argument is the command name shown in help output.
#[must_use]
pub fn run<S: SnapshotExtension>(args: Vec<OsString>, resolver: Resolver) -> ExitCode {
    let result =
        guard::run_stage(&args).unwrap_or_else(|| execute::<S>(args, resolver).map(|()| 0));
    let failure = match result {
        Ok(code) => return ExitCode::from(code),
        Err(failure) => failure,
    };
    if !failure.text.is_empty() {
        eprintln!("Error: {}", failure.text);
    }
    ExitCode::from(failure.code)
}

fn execute<S: SnapshotExtension>(args: Vec<OsString>, resolver: Resolver) -> Result<(), Failure> {
    let name = args.first().map(|name| name.to_string_lossy().into_owned());
    let mut command = command::<S>().bin_name(name.unwrap_or_default());
    let args = subcommands_first(&command, args);
    let parsed = command.try_get_matches_from_mut(&args).and_then(|matches| {
        let ctl = Ctl::<S>::from_arg_matches(&matches)?;
        Ok((ctl, matches))
    });
    let (ctl, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => {
            return handle_parse_error(&without_secrets(with_tip(error, &command, &args)));
        }
    };

    // The variables describe one cluster, so their credentials do not go with a flag that selects another.
    let given = ctl.flags.without_connection_variables(&matches);
    let ignores_variables = given.data_dir.is_some() || given.site.is_some();
    check_variables(&command, &matches, ignores_variables)?;
    if given.site.is_some() && !given.endpoints.is_empty() {
        return Err(Failure::bad_args(
            "--site and --endpoints both select a cluster: specify only one of them",
        ));
    }
    let mut flags = if ignores_variables {
        given.clone()
    } else {
        ctl.flags
    };

    match ctl.verb {
        Verb::Version => return print(VERSION),
        Verb::Completion { shell } => {
            let mut script = Vec::new();
            generate(shell, &mut self::command::<S>(), "etcdctl", &mut script);
            return print(script);
        }
        _ => {}
    }

    let options = flags.endpoint_options();
    if flags.user.is_none()
        && flags.password.is_none()
        && let Some((name, password)) =
            (resolver.find_credentials)(&options).map_err(Failure::bad_args)?
    {
        (flags.user, flags.password) = (Some(name), Some(password));
    }

    let session = Session::new(flags, resolver.find_endpoints)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = runtime?.block_on(dispatch(ctl.verb, session));

    result.map_err(|mut failure| {
        if failure.is_transient
            && let Some(cause) = (resolver.explain_failure)(&options)
        {
            failure.text += &format!("\n{cause}");
        }

        let user = given
            .user
            .as_deref()
            .and_then(|login| login.split(':').next());
        failure.text = (resolver.complete_advice)(&given.endpoint_options(), user, &failure.text);
        failure
    })
}

async fn dispatch<S: SnapshotExtension>(verb: Verb<S>, session: Session) -> Result<(), Failure> {
    let session = match verb {
        Verb::Watch(watch) => return watch.run(session).await,
        _ => &session,
    };
    match verb {
        Verb::Get(get) => get.run(session).await,
        Verb::Put(put) => put.run(session).await,
        Verb::Del(del) => del.run(session).await,
        Verb::Txn(txn) => txn.run(session).await,
        Verb::Lease(lease) => lease.run(session).await,
        Verb::Lock(lock) => lock.run(session).await,
        Verb::Elect(elect) => elect.run(session).await,
        Verb::Member(member) => member.run(session).await,
        Verb::Endpoint(endpoints) => endpoints.run(session).await,
        Verb::Alarm(alarm) => alarm.run(session).await,
        Verb::Defrag { cluster } => defragment(session, cluster).await,
        Verb::Compaction(compaction) => compaction.run(session).await,
        Verb::MoveLeader(transfer) => transfer.run(session).await,
        Verb::Snapshot(snapshot) => snapshot.run(session).await,
        Verb::User(user) => user.run(session).await,
        Verb::Role(role) => role.run(session).await,
        Verb::Auth(auth) => auth.run(session).await,
        Verb::Check(check) => check.run(session).await,
        Verb::MakeMirror(mirror) => mirror.run(session).await,
        Verb::Downgrade(downgrade) => downgrade.run(session).await,
        Verb::Version | Verb::Completion { .. } | Verb::Watch(_) => Ok(()),
    }
}

/// Prints help, or returns a usage error whose first line matches etcdctl's.
fn handle_parse_error(error: &clap::Error) -> Result<(), Failure> {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let first = match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => return print(error.to_string()),
        ErrorKind::UnknownArgument => {
            let flag = context(ContextKind::InvalidArg);
            match flag.chars().nth(1) {
                Some(letter) if letter != '-' => {
                    format!("unknown shorthand flag: '{letter}' in {flag}")
                }
                _ => format!("unknown flag: {flag}"),
            }
        }
        ErrorKind::InvalidSubcommand => {
            let name = context(ContextKind::InvalidSubcommand);
            format!("unknown command \"{name}\" for \"etcdctl\"")
        }
        _ => {
            let text = error.to_string();
            return Err(Failure::error(
                text.trim_start_matches("error: ").trim_end(),
            ));
        }
    };

    // Append the rest of clap's message: suggestions and usage.
    let text = error.to_string();
    let rest = text.split_once('\n').map_or("", |(_, rest)| rest);
    Err(Failure::new(ERROR, format!("{first}\n{}", rest.trim_end())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Subcommand)]
    enum NoExtension {}

    impl SnapshotExtension for NoExtension {
        fn run(self, _: &str) -> Result<String, Failure> {
            match self {}
        }
    }

    #[test]
    fn command_line_is_well_formed() {
        command::<NoExtension>().debug_assert();
    }
}
