//! Check that the given settings can be those of the member in the data directory. Otherwise nothing is reported about
//! it.

use std::fs;
use std::io::{Error, ErrorKind};
use std::path::Path;

use crate::config::Config;
use crate::data_dir::files::PKI;
use crate::listeners::AdvertisedUrls;
use crate::member_pki::{ENDPOINTS, own_endpoints};

/// Returns the reason for which they cannot be, with the remedy.
pub(super) fn mismatch(settings: &Config) -> Option<String> {
    let dir = &settings.data_dir;
    let is_there = match dir.try_exists() {
        Ok(is_there) => is_there,
        Err(error) => return Some(unseen(dir, &error)),
    };
    if !is_there {
        return Some(format!(
            "{} does not exist, so these are not the settings of a member on this machine: give the --data-dir or \
             --config of the member",
            dir.display()
        ));
    }

    if settings
        .listen
        .clients
        .iter()
        .any(|c| c.address.port() == 0)
    {
        // The system has chosen another port.
        return None;
    }

    let told = dir.join(PKI).join(ENDPOINTS);
    let text = match fs::read_to_string(&told) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return Some(unseen(&told, &error));
        }
        // The member has not started yet, or has no certificates of its own.
        Err(_) => return None,
    };

    // URLs that a member with these settings would save.
    let given = own_endpoints(settings, &AdvertisedUrls::unbound(settings));

    // Those of this member come first, then those of the others.
    let served: Vec<_> = text.lines().filter(|url| !url.is_empty()).collect();
    let other = served
        .first()
        .filter(|_| given.iter().any(|url| !served.contains(&url.as_str())))?;
    Some(format!(
        "the member of {} serves clients at {other}, according to {}, but these settings contain {}: use those that it \
         runs with",
        dir.display(),
        told.display(),
        given.join(", ")
    ))
}

/// Returns the error for a path that this user may not read.
fn unseen(path: &Path, error: &Error) -> String {
    format!(
        "{} cannot be read ({error}): run this as root or as the user of the member",
        path.display()
    )
}
