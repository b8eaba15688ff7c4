//! Checks that the settings passed to `doctor` match the member in the data directory. Results based on other settings
//! would be misleading.

use std::io::{Error, ErrorKind};
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use kvorum_daemon::config::HostSettings;
use kvorum_daemon::endpoints_file::{ENDPOINTS, own_endpoints};
use kvorum_daemon::listeners::AdvertisedUrls;
use kvorum_pki::safe_path;
use kvorum_storage::data_dir::PKI;

pub(super) fn check_settings_match(settings: &HostSettings) -> Result<()> {
    let dir = &settings.data_dir;
    if !dir.try_exists().map_err(|error| unreadable(dir, &error))? {
        bail!(
            "{} does not exist; specify the member's --data-dir or --config",
            dir.display()
        );
    }

    if settings
        .listen
        .clients
        .iter()
        .any(|c| c.address.port() == 0)
    {
        // The actual port was assigned by the OS and cannot be compared.
        return Ok(());
    }

    let path = dir.join(PKI).join(ENDPOINTS);
    let text = match safe_path::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return Err(unreadable(&path, &error));
        }
        // The member has not started yet, or does not use the cluster CA.
        Err(_) => return Ok(()),
    };

    // The file lists this member's URLs first, then those of its peers.
    let saved: Vec<_> = text.lines().filter(|url| !url.is_empty()).collect();
    let expected = own_endpoints(settings, &AdvertisedUrls::unbound(settings));
    match saved.first() {
        Some(actual) if expected.iter().any(|url| !saved.contains(&url.as_str())) => bail!(
            "the member in {} serves clients at {actual} according to {}, but these settings specify {}; pass the \
             member's actual settings",
            dir.display(),
            path.display(),
            expected.join(", ")
        ),
        _ => Ok(()),
    }
}

fn unreadable(path: &Path, error: &Error) -> anyhow::Error {
    anyhow!(
        "failed to read {}: {error}; run this command as root or as the member's user",
        path.display()
    )
}
