//! `kvorum verify`: checks the files of a stopped member for damage.

use clap::{ArgMatches, Command};
use kvorum_member::offline::verify;

use super::{path_of, print};
use crate::exit::ProcessExit;

/// Returns the command line definition.
pub(super) fn command() -> Command {
    Command::new("verify")
        .about("Check every file of a stopped member; nothing is changed")
        .after_help(
            "Exit code: 0 without damage, 7 if something is damaged (each finding is a line that begins with DAMAGED), \
             3 if the directory cannot be read.",
        )
        .arg(super::member_dir( "Data directory of the member").required(true))
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    match verify(&path_of(matches, "data-dir")) {
        Ok(report) => {
            print(&report.to_string());
            if report.is_clean() {
                ProcessExit::Stopped
            } else {
                ProcessExit::CommandFailed
            }
        }
        Err(error) => {
            eprintln!("kvorum: {error}");
            ProcessExit::DataDirError
        }
    }
}
