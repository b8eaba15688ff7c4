//! Permissions of the operator's key files: no other user may read or change them.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use crate::config::error::ConfigError;
use crate::config::options;
use crate::config::sources::MergedConfig;

/// Forbidden permission bits: read access for others, and write access for all but the owner. A group may read, as
/// packages (`ssl-cert`) and orchestrators share keys in this way.
const LOOSE: u32 = 0o027;

/// Returns an error for each given key file that others can read or change.
pub(crate) fn find_problems(merged: &MergedConfig) -> Vec<ConfigError> {
    let mut problems = Vec::new();
    for name in [
        options::KEY_FILE,
        options::PEER_KEY_FILE,
        options::PEER_CLIENT_KEY_FILE,
        options::AUTH_TOKEN,
    ] {
        let Some(given) = merged.get(name) else {
            continue;
        };

        let checked = match name {
            options::AUTH_TOKEN => check_signing_key(&given.value),
            _ => check(Path::new(&given.value)),
        };
        if let Err(reason) = checked {
            let error = ConfigError::of(name, &given.source, &given.value, &reason);
            problems.push(error);
        }
    }

    problems
}

/// Checks the key of JWTs, as any process that can read it can create tokens for all users.
fn check_signing_key(setting: &str) -> Result<(), String> {
    let parts = setting.split(',');
    let mut keys = parts.filter_map(|part| part.trim().strip_prefix("priv-key="));
    keys.try_for_each(|file| {
        check(Path::new(file)).map_err(|reason| format!("priv-key {file}: {reason}"))
    })
}

/// Checks a file or, as for mounted secrets, the target of a link. A missing file is reported where it is read.
///
/// # Errors
/// Returns an error if others can read or change it, or it belongs to another user. The text contains the command that
/// helps.
fn check(path: &Path) -> Result<(), String> {
    let found = match fs::metadata(path) {
        Ok(found) => found,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.to_string()),
    };
    let shown = path.display();
    let own = rustix::process::geteuid().as_raw();
    let uid = found.uid();
    if uid != own && uid != 0 {
        return Err(format!(
            "belongs to uid {uid}, who can change it, and this process is uid {own}: chown {own} {shown}"
        ));
    }

    let mode = found.permissions().mode() & 0o7777;
    match mode & LOOSE {
        0 => Ok(()),
        _ => Err(format!(
            "others can read or change it (mode {mode:04o}), and could impersonate this member: chmod 600 {shown}"
        )),
    }
}
