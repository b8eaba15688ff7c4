//! `kvorum app set-groups`, which the service's unit runs as root before each start and reload.

use std::io;
use std::path::Path;

use anyhow::{Result, ensure};
use kvorum_admin::KeyGroup;
use kvorum_admin::applications::key_group::give_dir_to_group;
use kvorum_daemon::config::service::{CONFIG_FILE, applications};
use kvorum_daemon::host::file_owner::as_user;
use kvorum_trust::create_certificate_dir;

use crate::service::service_user;

/// Handles each application that declares a group, even if an earlier one has failed.
pub(super) fn set_all() -> Result<String> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "this command requires root; run it with sudo"
    );
    let user = service_user()?;

    let mut failures = Vec::new();
    for application in applications(CONFIG_FILE) {
        if let (Some(dir), Some(group)) = (&application.certificate_dir, &application.group)
            && let Err(error) = set(Path::new(dir), &application.access.name, group, user)
        {
            failures.push(format!(
                "failed to give {dir} and its key to the group {}: {error}",
                group.name
            ));
        }
    }

    ensure!(failures.is_empty(), failures.join("\n"));
    Ok(String::new())
}

fn set(dir: &Path, name: &str, group: &KeyGroup, user: (u32, u32)) -> io::Result<()> {
    // Root would have to change the owner afterward, when the user could have put another directory in its place.
    as_user(user, || create_certificate_dir(dir))??;
    give_dir_to_group(dir, name, group, user.0)
}
