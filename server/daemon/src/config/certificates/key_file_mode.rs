//! Permission checks for operator-provided key files.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use kvorum_settings as catalog;

use crate::config::error::{ConfigError, InvalidValue};
use crate::config::sources::MergedConfig;

/// Forbidden permission bits: read access for others, and write access for all but the owner. A group may read, as
/// packages (`ssl-cert`) and orchestrators share keys in this way.
const FORBIDDEN_BITS: u32 = 0o027;

/// Returns an error for each configured key file that other users can read or modify.
pub(crate) fn find_problems(merged: &MergedConfig) -> Vec<ConfigError> {
    let mut problems = Vec::new();
    for name in [
        catalog::KEY_FILE,
        catalog::PEER_KEY_FILE,
        catalog::PEER_CLIENT_KEY_FILE,
        catalog::AUTH_TOKEN,
    ] {
        let Some(given) = merged.get(name) else {
            continue;
        };

        let checked = match name {
            catalog::AUTH_TOKEN => check_signing_key(&given.value),
            _ => check(Path::new(&given.value)),
        };
        if let Err(reason) = checked {
            let error =
                ConfigError::invalid_value(name, &given.source, &given.value, &reason.to_string());
            problems.push(error);
        }
    }

    problems
}

/// Checks the JWT signing key, which allows anyone who can read it to issue tokens for any user.
fn check_signing_key(setting: &str) -> Result<(), InvalidValue> {
    let parts = setting.split(',');
    let mut keys = parts.filter_map(|part| part.trim().strip_prefix("priv-key="));
    keys.try_for_each(|file| {
        check(Path::new(file)).map_err(|reason| format!("priv-key {file}: {reason}").into())
    })
}

/// Checks a key file, following symbolic links as used by mounted secrets. A missing file is reported when it is read.
fn check(path: &Path) -> Result<(), InvalidValue> {
    let metadata = match fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(InvalidValue::new(error)),
    };
    let name = path.display();
    let own_uid = rustix::process::geteuid().as_raw();
    let uid = metadata.uid();
    if uid != own_uid && uid != 0 {
        return Err(format!(
            "owned by uid {uid}, but this process runs as uid {own_uid}; run chown {own_uid} {name}"
        )
        .into());
    }

    let mode = metadata.permissions().mode() & 0o7777;
    match mode & FORBIDDEN_BITS {
        0 => Ok(()),
        _ => Err(format!(
            "accessible to other users (mode {mode:04o}), who could impersonate this member; run chmod 600 {name}"
            ).into()),
    }
}
