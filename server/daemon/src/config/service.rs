//! The files from which the packaged service takes its configuration, for the commands that act on its behalf.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use kvorum_admin::DeclaredApplication;
use kvorum_settings::{CONFIG, DATA_DIR, DATA_DIR_DEFAULT};

use super::parser::ConfigParser;
use super::sources::{self, Collected};
use super::{declared, environment_file};
use crate::data_dir::etcd::member_data_dir;

/// Configuration file that the unit passes to kvorum.
pub const CONFIG_FILE: &str = "/etc/kvorum/kvorum.toml";
/// File from which systemd sets the service's variables.
pub const ENVIRONMENT_FILE: &str = "/etc/kvorum/kvorum.env";

/// Returns the variables in [`ENVIRONMENT_FILE`]; none if it does not exist, or if this user may not read it.
pub fn environment() -> io::Result<Vec<(OsString, OsString)>> {
    let text = match fs::read(ENVIRONMENT_FILE) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::PermissionDenied
            ) =>
        {
            return Ok(Vec::new());
        }
        Err(error) => {
            let text = format!("failed to read {ENVIRONMENT_FILE}: {error}");
            return Err(io::Error::new(error.kind(), text));
        }
    };

    let variables = environment_file::parse(&text).into_iter();
    Ok(variables
        .map(|(name, value)| (name.into(), value.into()))
        .collect())
}

/// Returns the service's data directory, as far as this user can read its files.
///
/// Errors in those files are ignored: a member keeps running after a failed reload, and commands must still reach it.
pub fn data_dir() -> PathBuf {
    let config = (CONFIG.variable().into(), CONFIG_FILE.into());
    let variables = environment().unwrap_or_default();

    let mut values = Collected::default();
    values.add_environment(variables.into_iter().chain([config]));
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
    let Ok(merged) = sources::merge(flags, std::iter::empty()) else {
        return Vec::new();
    };

    let given = merged.get(DATA_DIR);
    let data_dir = PathBuf::from(given.map_or(DATA_DIR_DEFAULT, |given| &given.value));
    declared::applications(&mut ConfigParser::new(merged, None), Some(&data_dir))
}
