//! Reports of tests that cannot run on this host. No test may return early without one.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::Command;
use std::{env, thread};

/// The reason for skipping what needs a program.
pub const NOT_INSTALLED: &str = "not installed";
/// The reason for skipping what needs a privilege.
pub const NOT_PERMITTED: &str = "not permitted for this user";

/// Reports that the running test skips whatever needs `name`, which is a tool or a privilege.
///
/// `cargo xtask test` groups the reports by `reason` in its summary, and fails for them with `--no-skips`.
pub fn skip(name: &str, reason: &str) {
    let written = match env::var_os("KVORUM_TEST_SKIP_LOG") {
        Some(log) => File::options()
            .append(true)
            .open(log)
            .and_then(|mut log| writeln!(log, "{name}: {reason}")),
        // Unlike `eprint!`, this is not captured by `cargo test`.
        None => {
            let thread = thread::current();
            let test = thread.name().unwrap_or("a test");
            writeln!(io::stderr(), "SKIPPED {test}: {name}: {reason}")
        }
    };
    written.expect("failed to report a skip");
}

/// Searches `PATH` for a program. Reports a [`skip`] if it is not there.
#[must_use]
pub fn program_or_skip(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path)
        .map(|dir| dir.join(name))
        .find(|path| path.is_file());
    if found.is_none() {
        skip(name, NOT_INSTALLED);
    }
    found
}

/// Returns `true` if `unshare` succeeds with these flags. Otherwise reports a [`skip`] of `name`.
///
/// The user ID does not tell: some distributions and containers deny namespaces even to root.
#[must_use]
pub fn can_unshare_or_skip(name: &str, flags: &str) -> bool {
    let probe = Command::new("unshare").args([flags, "true"]).output();
    let is_permitted = probe.is_ok_and(|probe| probe.status.success());
    if !is_permitted {
        skip(name, NOT_PERMITTED);
    }
    is_permitted
}

/// Returns `true` if this process can give files to other users. Otherwise reports a [`skip`].
#[must_use]
pub fn is_root_or_skip() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        skip("root", NOT_PERMITTED);
    }
    is_root
}
