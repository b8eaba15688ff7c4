//! kvorum: a key-value store with etcd's v3 API in a single static binary.
//!
//! [`cli`] parses the command line, [`config`] validates the settings, [`startup`] starts a member, and [`server`] runs
//! it. All other subcommands are in [`commands`]. Start reading at [`startup::start`].

// Unlike the standard macro, this one does not panic if standard error is a closed pipe.
#[macro_use(eprintln)]
extern crate anstream;

mod address_monitor;
mod backup;
mod certificate_names;
mod cli;
mod cli_flags;
mod commands;
mod config;
mod console_server;
mod data_dir;
mod endpoints_file;
mod error_chain;
mod exit;
mod host;
mod listeners;
mod logging;
mod reload;
mod server;
mod startup;
mod traces;
mod welcome;

use std::process::ExitCode;

// Linked only for its `memcmp` symbol.
use kvorum_memcmp as _;

use cli::CliCommand;
use exit::ProcessExit;
use reload::ReadSettings;

fn main() -> ExitCode {
    // First, because etcdctl has commands with the same names.
    if let Some(exit) = commands::etcdutl::run(std::env::args_os()) {
        return exit.into();
    }
    if let Some(exit) = commands::ctl::run(std::env::args_os()) {
        return exit;
    }

    let exit = match commands::etcd::parse(std::env::args_os()) {
        Some(Ok(flags)) => serve(&|| config::etcd::read(&flags, std::env::vars_os()), false),
        Some(Err(exit)) => exit,
        None => run(cli::parse()),
    };
    exit.into()
}

fn run(command: CliCommand) -> ProcessExit {
    match command {
        CliCommand::Serve(args) => {
            let read = || config::read_for_start(args.settings.flags.clone(), std::env::vars_os());
            serve(&read, args.existing)
        }
        CliCommand::Other(command) => command.run(),
        CliCommand::Version => commands::print(&cli::version()),
        CliCommand::Completions { shell } => commands::print(&cli::completions(shell)),
        CliCommand::Man { dir } => {
            commands::exit_code(cli::write_man_pages(&dir).map(|()| ProcessExit::Success))
        }
    }
}

/// Runs a member until it stops. With `require_existing`, an uninitialized data directory is an error instead of the
/// start of a new cluster.
fn serve(read: ReadSettings<'_>, require_existing: bool) -> ProcessExit {
    let settings = match read() {
        Ok(settings) => settings,
        Err(problems) => return commands::report_invalid_settings(&problems),
    };
    logging::start(settings.logging);
    host::process::abort_on_panic();
    host::systemd::limit_start(settings.timing.election_timeout);

    let started = startup::start(settings, read, require_existing);
    let exit = started
        .and_then(|started| server::run(started, read))
        .unwrap_or_else(|exit| exit);

    logging::flush();
    exit
}
