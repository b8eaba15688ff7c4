//! The command line, and every command other than running a member: membership, certificates, snapshots, recovery and
//! diagnostics.
//!
//! Start reading at [`run`], and at `Command` for the list of subcommands. Each module defines its arguments and a `run`
//! method, which usually returns the text for standard output.

/// Replaces the standard macro: see [`advice`] and [`kvorum_ctl::print_to_stderr`].
macro_rules! eprintln {
    ($($argument:tt)*) => {
        $crate::print_to_stderr(&format!($($argument)*))
    };
}

mod access;
mod admin;
mod advice;
mod app;
mod backup;
mod ca;
mod cert;
mod cli;
mod client;
mod cluster_config;
mod credentials;
mod ctl;
mod demo;
mod doctor;
mod etcd;
mod etcdutl;
mod init;
mod join;
mod join_token;
mod keys;
mod logs;
mod member;
mod migrate;
mod notify;
mod output;
mod recover;
mod restore;
mod service;
mod set_aside;
mod setting_flags;
mod snapshot;
mod status;
mod token;
mod upgrade;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Subcommand;
use clap::builder::{PathBufValueParser, TypedValueParser};
use kvorum_daemon::config::{ConfigError, Flags, HostSettings};
use kvorum_daemon::error_chain::error_chain;
use kvorum_daemon::exit::ProcessExit;
use kvorum_daemon::{config, report_invalid_settings};
use output::confirm::confirm;
use output::escape::escape_lines;

use crate::cli::{CliCommand, ServeArgs};

/// What is left to do once the command line has been handled.
pub enum Outcome {
    /// A command has run.
    Exit(ExitCode),
    /// The command line asks for a member.
    Serve {
        /// Reads its settings, at the start and for each reload.
        read_settings: Box<dyn Fn() -> Result<HostSettings, Vec<ConfigError>>>,
        /// An uninitialized data directory is an error, instead of the start of a new cluster.
        requires_existing: bool,
    },
}

/// Parses the process's command line as that of kvorum, etcd, etcdctl or etcdutl, and runs it unless it starts a member.
#[must_use]
pub fn run() -> Outcome {
    kvorum_ctl::exit_on_signal_as_pid_1();
    let outcome = parse_and_run();

    if matches!(outcome, Outcome::Serve { .. }) {
        kvorum_ctl::leave_signals_to_handlers();
    }
    outcome
}

fn parse_and_run() -> Outcome {
    // First, because etcdctl has commands with the same names.
    if let Some(exit) = etcdutl::run(std::env::args_os(), cli::exit_with) {
        return Outcome::Exit(exit.into());
    }
    if let Some(exit) = ctl::run(std::env::args_os(), advice::complete_for_ctl) {
        return Outcome::Exit(exit);
    }

    match etcd::parse(std::env::args_os()) {
        Some(Ok(flags)) => Outcome::Serve {
            read_settings: Box::new(move || config::etcd::read(&flags, std::env::vars_os())),
            requires_existing: false,
        },
        Some(Err(exit)) => Outcome::Exit(exit.into()),
        None => {
            output::terminal::enable();
            run_own(cli::parse())
        }
    }
}

fn run_own(command: CliCommand) -> Outcome {
    let exit = match command {
        CliCommand::Serve(ServeArgs { existing, settings }) => {
            let read = move || config::read_for_start(settings.flags.clone(), std::env::vars_os());
            return Outcome::Serve {
                read_settings: Box::new(read),
                requires_existing: existing,
            };
        }
        CliCommand::Other(command) => command.run(),
        CliCommand::Version(json) => report_data(cli::version(json)),
        CliCommand::Completions { shell } => print(&cli::completions(shell)),
        CliCommand::Man { dir } => {
            exit_code(cli::write_man_pages(&dir).map(|()| ProcessExit::Success))
        }
    };
    Outcome::Exit(exit.into())
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a cluster and start the installed service as its first member
    Init(init::InitArgs),
    /// Join this host to a cluster with a token from `kvorum token create`
    #[command(after_help = join::JOIN_HELP)]
    Join(join::JoinArgs),
    /// Run a temporary three-member cluster with sample data on this host
    Demo(demo::DemoArgs),
    /// Manage join tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Show cluster health, fault tolerance and member status
    Status(status::StatusArgs),
    /// Diagnose problems with this host and its member
    Doctor(doctor::DoctorArgs),
    /// Show the recent log lines of all members
    Logs(logs::LogsArgs),
    /// Show leader changes, alerts, large deletions and the audit log
    Events(logs::EventsArgs),
    /// Manage, check and repair members
    #[command(subcommand)]
    Member(member::MemberCommand),
    /// Show and change the shared settings, and check kvorum.toml
    #[command(subcommand)]
    Config(cluster_config::ConfigCommand),
    /// Manage notifications about health checks
    #[command(subcommand)]
    Notify(notify::NotifyCommand),
    /// Restart the members into a newly installed version
    Upgrade(upgrade::UpgradeArgs),
    /// Show everyone who can get in, with their rights and credentials
    Access(access::AccessArgs),
    /// Issue administrator certificates, and recover console access
    #[command(subcommand)]
    Admin(admin::AdminCommand),
    /// Manage applications and their credentials
    #[command(subcommand)]
    App(app::AppCommand),
    /// List and revoke certificates
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Manage the cluster CA
    #[command(subcommand)]
    Ca(ca::CaCommand),
    /// Save and inspect snapshots in etcd's file format
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Export, import and roll back keys
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    /// Set up, list and browse backups
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Restore a cluster from backups or a snapshot, optionally to a point in time
    Restore(restore::RestoreArgs),
    /// Move data from or to etcd
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    /// Recover from permanent loss of quorum
    #[command(subcommand)]
    Recover(recover::RecoverCommand),
}

impl Command {
    pub(crate) fn run(self) -> ProcessExit {
        match self {
            Self::Init(args) => report(args.run()),
            Self::Join(args) => report(args.run()),
            Self::Demo(args) => report(args.run()),
            Self::Token(command) => report(command.run()),
            Self::Status(args) => exit_code(args.run()),
            Self::Doctor(args) => exit_code(args.run()),
            Self::Logs(args) => exit_code(args.run()),
            Self::Member(command) => command.run(),
            Self::Events(args) => report_data(args.run()),
            Self::Config(command) => exit_code(command.run()),
            Self::Notify(command) => report(command.run()),
            Self::Upgrade(args) => report(args.run()),
            Self::Access(args) => report_data(args.run()),
            Self::Admin(command) => report(command.run()),
            Self::App(command @ app::AppCommand::List { .. }) => report_data(command.run()),
            Self::App(command) => report(command.run()),
            Self::Cert(command) => report(command.run()),
            Self::Ca(command) => report(command.run()),
            Self::Snapshot(command) => report(command.run()),
            Self::Keys(command) => exit_code(command.run()),
            Self::Backup(command @ backup::BackupCommand::Browse(_)) => report_data(command.run()),
            Self::Backup(command) => report(command.run()),
            Self::Restore(args) => report(args.run()),
            Self::Migrate(command) => report(command.run()),
            Self::Recover(command) => report(command.run()),
        }
    }
}

/// Error that exits with [`ProcessExit::InvalidConfig`] and is printed as one line per problem.
#[derive(Debug, thiserror::Error)]
#[error("{}", config::describe(.0))]
struct InvalidSettings(Vec<ConfigError>);

/// Reads a member's settings from the flags, the environment and the configuration file. If they refer to the installed
/// service, its files take the place of the last two.
fn read_settings(flags: &Flags) -> Result<HostSettings> {
    let read = if service::can_manage() && service::is_targeted_by(flags) {
        let environment = config::service::environment()?;
        config::read(service::with_config_file(flags), environment.into_iter())
    } else {
        config::read(flags.clone(), std::env::vars_os())
    };

    let settings = read.map_err(InvalidSettings)?;
    advice::note_data_dir(&settings.data_dir);
    Ok(settings)
}

/// Writes to standard output, ignoring errors such as a closed pipe.
pub(crate) fn print(text: &str) -> ProcessExit {
    let _ = io::stdout().write_all(text.as_bytes());
    ProcessExit::Success
}

/// Like [`print`], for a message that may name commands.
pub(crate) fn print_advice(text: &str) -> ProcessExit {
    print(&advice::complete_output(text))
}

fn print_to_stderr(line: &str) {
    kvorum_ctl::print_to_stderr(&advice::complete(line));
}

/// Prints a command's output or error and returns the exit code.
fn report(result: Result<String>) -> ProcessExit {
    report_data(result.map(|output| advice::complete_output(&output)))
}

/// Like [`report`], for output that consists of users' text.
fn report_data(result: Result<String>) -> ProcessExit {
    exit_code(result.map(|output| print_output(&output)))
}

/// Prints the result of a command that has succeeded.
fn print_output(output: &str) -> ProcessExit {
    // Any text can come from a member, which must not control an administrator's terminal.
    if io::stdout().is_terminal() {
        print(&escape_lines(output))
    } else {
        print(output)
    }
}

/// Prints the error, if any, and returns the exit code.
pub(crate) fn exit_code(result: Result<ProcessExit>) -> ProcessExit {
    result.unwrap_or_else(|error| {
        if let Some(InvalidSettings(problems)) = error.downcast_ref() {
            return report_invalid_settings(problems);
        }

        eprintln!("kvorum: {}", escape_lines(&error_chain(&error)));
        if error.is::<UsageError>() {
            ProcessExit::InvalidConfig
        } else {
            ProcessExit::CommandFailed
        }
    })
}

/// Mistake in a command line that the parser cannot detect. It has the exit code of those that it does detect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct UsageError(String);

fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("failed to start the async runtime")?
        .block_on(future)
}

/// Parses `--data-dir` of an existing member into the directory that contains kvorum's files, which is a subdirectory
/// in etcd's layout.
fn member_dir_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(|dir| kvorum_daemon::data_dir::etcd::member_data_dir(&dir))
}
