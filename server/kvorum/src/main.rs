//! kvorum: a key-value store with etcd's v3 API in a single static binary.
//!
//! A process either runs a command (`kvorum-commands`) or a member (`kvorum-daemon`). `server/ARCHITECTURE.md` has the map.

use std::process::ExitCode;

use kvorum_commands::Outcome;
// Linked only for the symbols that it replaces.
use kvorum_musl_overrides as _;

fn main() -> ExitCode {
    match kvorum_commands::run() {
        Outcome::Exit(code) => code,
        Outcome::Serve {
            read_settings,
            requires_existing,
        } => kvorum_daemon::serve(&*read_settings, requires_existing).exit_process(),
    }
}
