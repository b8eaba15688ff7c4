//! The files from which the packaged service takes its configuration, for the commands that act on its behalf.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Once;

use kvorum_admin::DeclaredApplication;
use kvorum_settings::{CONFIG, DATA_DIR, DATA_DIR_DEFAULT};

use super::declared;
use super::environment_file::{self, EnvironmentFile};
use super::parser::ConfigParser;
use super::sources::{self, Collected};
use crate::data_dir::etcd::member_data_dir;

/// Configuration file that the unit passes to kvorum.
pub const CONFIG_FILE: &str = "/etc/kvorum/kvorum.toml";
/// File from which systemd sets the service's variables.
pub const ENVIRONMENT_FILE: &str = "/etc/kvorum/kvorum.env";

/// Returns the variables in [`ENVIRONMENT_FILE`]; none if it does not exist, or if this user may not read it.
///
/// # Errors
/// Returns an error if the service would not get a variable as it was meant.
pub fn environment() -> io::Result<Vec<(OsString, OsString)>> {
    let file = read_environment_file()?;
    match describe_problems(&file) {
        Some(problems) => Err(io::Error::new(ErrorKind::InvalidData, problems)),
        None => Ok(variables(file).collect()),
    }
}

fn read_environment_file() -> io::Result<EnvironmentFile> {
    static WARNINGS: Once = Once::new();

    match fs::read(ENVIRONMENT_FILE) {
        Ok(bytes) => {
            let file = environment_file::parse(&bytes);
            WARNINGS.call_once(|| {
                for warning in &file.warnings {
                    eprintln!("warning: {ENVIRONMENT_FILE}: {warning}");
                }
            });
            Ok(file)
        }
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::PermissionDenied
            ) =>
        {
            Ok(EnvironmentFile::default())
        }
        Err(error) => {
            let text = format!("failed to read {ENVIRONMENT_FILE}: {error}");
            Err(io::Error::new(error.kind(), text))
        }
    }
}

fn describe_problems(file: &EnvironmentFile) -> Option<String> {
    let problems = file.problems.iter();
    let lines = Vec::from_iter(problems.map(|problem| format!("{ENVIRONMENT_FILE}: {problem}")));
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn variables(file: EnvironmentFile) -> impl Iterator<Item = (OsString, OsString)> {
    let variables = file.variables.into_iter();
    variables.map(|(name, value)| (name.into(), value.into()))
}

/// Returns the service's data directory, as far as this user can read its files.
///
/// Errors in those files are not fatal: a member keeps running after a failed reload, and commands must still reach it.
pub fn data_dir() -> PathBuf {
    static WARNING: Once = Once::new();

    // The member cannot report these lines, because only root may read the file.
    let file = read_environment_file().unwrap_or_default();
    if let Some(problems) = describe_problems(&file) {
        WARNING.call_once(|| eprintln!("warning: {problems}"));
    }

    let config = (CONFIG.variable().into(), CONFIG_FILE.into());
    let mut values = Collected::default();
    values.add_environment(variables(file).chain([config]));
    match values.get(DATA_DIR) {
        Some(dir) => member_data_dir(Path::new(dir)),
        None => DATA_DIR_DEFAULT.into(),
    }
}

/// Returns the valid applications of a configuration file, and leaves its errors for the member to report.
///
/// Unlike [`read`](super::read), this opens no other file, so root can call it for an unprivileged member.
pub fn applications(file: &str) -> Vec<DeclaredApplication> {
    let flags = vec![(CONFIG.name, file.to_owned())];
    let Ok((merged, _)) = sources::merge(flags, std::iter::empty()) else {
        return Vec::new();
    };

    let given = merged.get(DATA_DIR);
    let data_dir = PathBuf::from(given.map_or(DATA_DIR_DEFAULT, |given| &given.value));
    declared::applications(&mut ConfigParser::new(merged, None), Some(&data_dir))
}
