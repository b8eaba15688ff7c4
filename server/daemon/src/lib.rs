//! The server process: its configuration, its start, and the listeners around a running member.
//!
//! Start reading at [`serve`]. [`config`] validates the settings, [`startup`] starts a member, and `server` runs it. The public
//! modules are those that commands such as `init` and `doctor` share with the server.

// Unlike the standard macro, this one does not panic if standard error is a closed pipe.
#[macro_use(eprintln)]
extern crate anstream;

pub mod address_monitor;
pub mod backup;
pub(crate) mod certificate_names;
pub mod config;
pub(crate) mod console_server;
pub mod data_dir;
pub mod endpoints_file;
pub mod error_chain;
pub mod exit;
pub mod host;
pub mod listeners;
pub mod logging;
pub(crate) mod reload;
pub(crate) mod server;
pub mod startup;
pub(crate) mod traces;
pub mod welcome;

use config::ConfigError;
use exit::ProcessExit;

pub use reload::ReadSettings;

/// Runs a member until it stops. With `requires_existing`, an uninitialized data directory is an error instead of the
/// start of a new cluster.
#[must_use]
pub fn serve(read: ReadSettings<'_>, requires_existing: bool) -> ProcessExit {
    let settings = match read() {
        Ok(settings) => settings,
        Err(problems) => return report_invalid_settings(&problems),
    };
    if std::env::var_os(kvorum_admin::CHECK_SETTINGS_VARIABLE).is_some() {
        return ProcessExit::Success;
    }

    logging::start(settings.logging);
    host::process::abort_on_panic();
    host::systemd::limit_start(settings.timing.election_timeout);

    let started = startup::start(settings, read, requires_existing);
    let exit = started
        .and_then(|started| server::run(started, read))
        .unwrap_or_else(|exit| exit);

    logging::flush();
    exit
}

/// Prints one line per problem, and returns the exit status.
#[must_use]
pub fn report_invalid_settings(problems: &[ConfigError]) -> ProcessExit {
    for problem in problems {
        eprintln!("kvorum: {problem}");
    }
    ProcessExit::InvalidConfig
}
