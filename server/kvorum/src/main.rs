//! kvorum: a key-value store with etcd's v3 API in one static binary.

mod backup;
mod cli;
mod cli_flags;
mod commands;
mod config;
mod console_server;
mod data_dir;
mod exit;
mod host;
mod listeners;
mod logging;
mod member_pki;
mod peer_transport;
mod reload;
mod server;
mod slow_start;
mod traces;
mod welcome;

use std::process::ExitCode;

// Linked for the symbol that it exports.
use kvorum_memcmp as _;

use cli::FirstStart;
use exit::ProcessExit;
use reload::ReadSettings;

fn main() -> ExitCode {
    if let Some(exit) = commands::ctl::run(std::env::args_os()) {
        return exit;
    }
    if let Some(exit) = commands::etcdutl::run(std::env::args_os()) {
        return exit.into();
    }

    if let Some(parsed) = commands::etcd::parse(std::env::args_os()) {
        let exit = parsed.map_or_else(
            |done| done,
            |flags| {
                let read = || config::etcd::read(&flags, std::env::vars_os());
                serve(&read, FirstStart::Founds)
            },
        );
        return exit.into();
    }

    let exit = match cli::parse() {
        cli::CliCommand::Start(flags, first_start) => {
            let read = || config::read(flags.clone(), std::env::vars_os());
            serve(&read, first_start)
        }
        cli::CliCommand::Version => cli::print_version(),
        cli::CliCommand::Completions(shell) => cli::print_completions(shell),
        cli::CliCommand::ManPages(dir) => cli::write_man_pages(&dir),
        cli::CliCommand::Subcommand(tool, matches) => tool(&matches),
    };
    exit.into()
}

/// Runs a member until it stops.
fn serve(read: ReadSettings<'_>, first_start: FirstStart) -> ProcessExit {
    let settings = match read() {
        Ok(settings) => settings,
        Err(problems) => {
            for problem in problems {
                eprintln!("kvorum: {problem}");
            }
            return ProcessExit::InvalidConfig;
        }
    };
    logging::start(settings.logging);
    host::process::abort_on_panic();

    let exit = match first_start {
        FirstStart::Refused if !member_pki::is_prepared(&settings) => {
            member_pki::report_unprepared(&settings)
        }
        _ => match data_dir::setup::prepare(&settings) {
            Ok(()) => server::run(settings, read),
            Err(error) => {
                tracing::error!("{error}");
                ProcessExit::DataDirError
            }
        },
    };
    logging::flush();
    exit
}
