//! The server process: its configuration, its start, and the listeners around a running member.
//!
//! Start reading at [`serve`]. [`config`] validates the settings, [`startup`] starts a member, and `server` runs it. The public
//! modules are those that commands such as `init` and `doctor` share with the server.

// Unlike the standard macro, this one does not panic if standard error is a closed pipe.
#[macro_use(eprintln)]
extern crate anstream;

pub mod address_monitor;
mod background;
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
mod notices;
pub(crate) mod reload;
pub(crate) mod server;
pub mod startup;
pub(crate) mod traces;
pub mod welcome;

use std::time::Duration;

use config::ConfigError;
use exit::ProcessExit;
use startup::invalid_start::InvalidStart;
use startup::shortage::{self, FreeSpace};

pub use reload::ReadSettings;

/// Runs a member until it stops. With `requires_existing`, an uninitialized data directory is an error instead of the
/// start of a new cluster.
#[must_use]
pub fn serve(read: ReadSettings<'_>, requires_existing: bool) -> ProcessExit {
    let is_check = std::env::var_os(kvorum_admin::CHECK_SETTINGS_VARIABLE).is_some();
    if is_check {
        return read().map_or_else(
            |problems| report_invalid_settings(&problems),
            |_| ProcessExit::Success,
        );
    }

    // The service starts before the network is up. Anywhere else, a missing address is more likely a mistake.
    let awaits_network = host::systemd::is_listening();
    let invalid_start = InvalidStart::of_service();

    let settings = match read() {
        Ok(settings) => settings,
        Err(problems) => {
            let exit = report_invalid_settings(&problems);
            let lacks_address = awaits_network && problems.contains(&ConfigError::NoAddress);
            if !lacks_address && invalid_start.must_exit() {
                return exit;
            }

            host::systemd::limit_start(Duration::from_secs(1));
            return shortage::wait_for_valid_settings(&problems, read);
        }
    };

    logging::start(settings.logging);
    host::process::abort_on_panic();
    host::systemd::limit_start(settings.timing.election_timeout);

    let free_space = FreeSpace::of(&settings.data_dir);
    match startup::start(settings.clone(), read, requires_existing) {
        Ok(started) => server::run(started, read).unwrap_or_else(|exit| exit),
        Err(ProcessExit::DiskFull) => shortage::wait_for_space(&settings.data_dir, free_space),
        Err(ProcessExit::AddressMissing(ip)) if awaits_network => {
            shortage::wait_for_address(ip, &settings, read)
        }
        Err(ProcessExit::InvalidConfig) if !invalid_start.must_exit() => {
            shortage::wait_for_other_settings(&settings, read)
        }
        Err(exit) => exit,
    }
}

/// Prints one line per problem, and returns the exit status.
#[must_use]
pub fn report_invalid_settings(problems: &[ConfigError]) -> ProcessExit {
    // The journal takes this prefix as the priority of an error. See sd-daemon(3).
    let priority = if logging::is_journal() { "<3>" } else { "" };
    for problem in problems {
        eprintln!("{priority}kvorum: {problem}");
    }
    ProcessExit::InvalidConfig
}
