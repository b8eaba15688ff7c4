//! Command line of etcdctl: selects and runs a command.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ErrorKind};
use clap::{Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::{Shell, generate};

use crate::commands::check::Check;
use crate::commands::endpoints::Endpoints;
use crate::commands::keys::{Compaction, Del, Get, Put};
use crate::commands::leases::Lease;
use crate::commands::locks::{Elect, Lock};
use crate::commands::maintenance::{Alarm, Downgrade, Snapshot, defragment};
use crate::commands::members::{Member, MoveLeader};
use crate::commands::mirror::MakeMirror;
use crate::commands::roles::Role;
use crate::commands::txn::Txn;
use crate::commands::users::{Auth, User};
use crate::commands::watch::Watch;
use crate::failure::{ERROR, Failure};
use crate::flags::{GlobalFlags, check_variables, like_etcdctl};
use crate::output::printer::print;
use crate::session::{FindEndpoints, Session};
use crate::shadow::Shadow;

/// The etcdctl whose commands, options and output these are.
const VERSION: &str = "etcdctl version: 3.6.4\nAPI version: 3.6\n";
const HELP: &str = "\
Options of all commands are also variables, such as ETCDCTL_ENDPOINTS. On a member's machine, none is needed.

Exit codes:
  0    done
  1    failed
  2    a lease command failed, or the user cannot log in
  3    standard input is not understood
  4    an option has an unsupported value
  5    the server ended a watch, or a snapshot broke off
  128  arguments are missing or do not fit together";

/// Read and change keys, leases, users and members, as with etcdctl 3.6
#[derive(Debug, Parser)]
#[command(name = "ctl", after_help = HELP)]
struct Ctl {
    #[command(flatten)]
    flags: GlobalFlags,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Print a key, or a range of keys
    Get(Get),
    /// Store a value under a key
    Put(Put),
    /// Delete a key, or a range of keys
    Del(Del),
    /// Print the changes of keys as they happen
    Watch(Watch),
    /// Carry out several requests as one, if comparisons are true
    Txn(Txn),
    /// Create, renew and revoke leases
    #[command(subcommand)]
    Lease(Lease),
    /// Hold a lock while a command runs
    Lock(Lock),
    /// Take part in an election, or watch it
    Elect(Elect),
    /// List and change the members
    #[command(subcommand)]
    Member(Member),
    /// Check single members
    Endpoint(Endpoints),
    /// List and remove alarms
    #[command(subcommand)]
    Alarm(Alarm),
    /// Return the free space of members to the system
    Defrag {
        /// Defragment all members
        #[arg(long)]
        cluster: bool,
    },
    /// Drop the history before a revision
    Compaction(Compaction),
    /// Make another member the leader
    MoveLeader(MoveLeader),
    /// Save a snapshot
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Add and change users
    #[command(subcommand)]
    User(User),
    /// Add and change roles
    #[command(subcommand)]
    Role(Role),
    /// Enable and disable authentication
    #[command(subcommand)]
    Auth(Auth),
    /// Measure the speed of the cluster, or the memory for its data
    #[command(subcommand)]
    Check(Check),
    /// Copy keys to another cluster, and go on with their changes
    MakeMirror(MakeMirror),
    /// Keep a copy of a cluster identical to it, until its clients move over
    Shadow(Shadow),
    /// Prepare the change to an earlier version
    #[command(subcommand)]
    Downgrade(Downgrade),
    /// Print the version of etcdctl that this corresponds to
    Version,
    /// Print shell completions for the name etcdctl
    Completion {
        /// bash, zsh, fish or powershell
        shell: Shell,
    },
}

/// Returns the command line definition, for help and completions.
#[must_use]
pub fn command() -> Command {
    like_etcdctl(Ctl::command())
}

/// Runs the command in `words`, the first of which is the name that help texts show.
#[must_use]
pub fn run(words: Vec<OsString>, find: FindEndpoints) -> ExitCode {
    let failure = match execute(words, find) {
        Ok(()) => return ExitCode::SUCCESS,
        Err(failure) => failure,
    };
    if !failure.text.is_empty() {
        eprintln!("Error: {}", failure.text);
    }
    ExitCode::from(failure.code)
}

fn execute(words: Vec<OsString>, find: FindEndpoints) -> Result<(), Failure> {
    let name = words
        .first()
        .map(|name| name.to_string_lossy().into_owned());
    let mut command = command().bin_name(name.unwrap_or_default());
    let parsed = command.try_get_matches_from_mut(words).and_then(|matches| {
        let ctl = Ctl::from_arg_matches(&matches)?;
        Ok((ctl, matches))
    });
    let (ctl, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return explain(&error),
    };
    check_variables(&command, &matches)?;

    match ctl.verb {
        Verb::Version => return print(VERSION),
        Verb::Completion { shell } => {
            let mut script = Vec::new();
            generate(shell, &mut self::command(), "etcdctl", &mut script);
            return print(script);
        }
        _ => {}
    }

    let session = Session::new(ctl.flags, find)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime?.block_on(carry_out(ctl.verb, session))
}

async fn carry_out(verb: Verb, session: Session) -> Result<(), Failure> {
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
        Verb::Shadow(shadow) => shadow.run(session).await,
        Verb::Downgrade(downgrade) => downgrade.run(session).await,
        Verb::Version | Verb::Completion { .. } | Verb::Watch(_) => Ok(()),
    }
}

/// Prints help, or returns the error of the command line, which begins as in etcdctl.
fn explain(error: &clap::Error) -> Result<(), Failure> {
    let word = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let first = match error.kind() {
        ErrorKind::DisplayHelp
        | ErrorKind::DisplayVersion
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => return print(error.to_string()),
        ErrorKind::UnknownArgument => {
            let flag = word(ContextKind::InvalidArg);
            match flag.chars().nth(1) {
                Some(letter) if letter != '-' => {
                    format!("unknown shorthand flag: '{letter}' in {flag}")
                }
                _ => format!("unknown flag: {flag}"),
            }
        }
        ErrorKind::InvalidSubcommand => {
            let name = word(ContextKind::InvalidSubcommand);
            format!("unknown command \"{name}\" for \"etcdctl\"")
        }
        _ => {
            let text = error.to_string();
            return Err(Failure::error(
                text.trim_start_matches("error: ").trim_end(),
            ));
        }
    };

    // The rest of the parser's text: similar names, usage.
    let text = error.to_string();
    let rest = text.split_once('\n').map_or("", |(_, rest)| rest);
    Err(Failure::new(ERROR, format!("{first}\n{}", rest.trim_end())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        command().debug_assert();
    }
}
