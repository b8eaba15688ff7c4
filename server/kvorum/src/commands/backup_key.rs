//! `kvorum backup-key`: makes the key pair for encrypted backups.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command};
use kvorum_backup::PrivateKey;

use super::{path_of, report};
use crate::exit::ProcessExit;

const FILE: &str = "file";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    Command::new("backup-key")
        .about("Make a key pair for encrypted backups")
        .after_help(
            "Members get the public key, in the setting backup-public-keys. Only `kvorum restore` needs the file with the \
             private key. The program `age` uses the same files.",
        )
        .arg(
            Arg::new(FILE)
                .value_name("FILE")
                .required(true)
                .value_parser(clap::value_parser!(PathBuf))
                .help("New file for the private key"),
        )
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    report(create(&path_of(matches, FILE)))
}

fn create(path: &Path) -> Result<String, String> {
    let key = PrivateKey::generate().map_err(|error| error.to_string())?;
    let public = key.public_key();
    let private = key.to_text();
    let private = private.map_err(|error| error.to_string())?;
    let written = write(path, &format!("# public key: {public}\n{}\n", *private));
    written.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => format!(
            "{} exists: choose another name, as its key may be the only one for older backups",
            path.display()
        ),
        _ => format!("{}: {error}", path.display()),
    })?;

    Ok(format!(
        "The private key is in {}. Store it apart from the members and the backups: without it, nobody can read them.\n\
         Give every member the public key:\n  backup-public-keys = \"{public}\"\n",
        path.display()
    ))
}

/// Writes a file that does not exist yet: another key there may be the only one for older backups.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
