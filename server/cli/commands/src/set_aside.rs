//! Empties a data directory by moving its member into the folder `replaced`. Unlike renaming the directory, this also works
//! if it is a mount point, and the files stay on their volume, which may be an encrypted one.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use kvorum_backup::{check_empty, check_not_reinstating};
use kvorum_daemon::config::{Flags, HostSettings};
use kvorum_daemon::data_dir::owner;
use kvorum_storage::DataDir;
use kvorum_storage::data_dir::{IDENTITY, is_host_entry, is_own_entry};

use crate::print;

/// Moves the files of a stopped member aside, and returns where they are; `None` if there were none.
pub(crate) fn move_member(data_dir: &Path) -> Result<Option<PathBuf>> {
    if check_empty(data_dir).is_ok() {
        return Ok(None);
    }
    check_not_reinstating(data_dir)?;
    check_is_data_dir(data_dir)?;

    let kept = owner::as_owner(data_dir, || {
        Ok(DataDir::open_without_identity(data_dir)?.set_aside(true)?)
    })?;
    print(&format!(
        "Moved the member's files to {}.\n",
        kept.display()
    ));
    Ok(Some(kept))
}

/// Reverses [`move_member`] after a command has failed to create the new member, and deletes what that attempt has
/// written. Call it as the owner of the directory. Prints where the files are.
pub(crate) fn move_back(data_dir: &Path, kept: &Path) {
    let reinstate = || -> Result<()> {
        let attempt = DataDir::open_without_identity(data_dir)?.reinstate(kept)?;
        Ok(attempt.map_or(Ok(()), fs::remove_dir_all)?)
    };

    // Files without an identity cannot start, and would only be in the way of the next attempt.
    if !kept.join(IDENTITY).exists() {
        eprintln!("The earlier files remain in {}.", kept.display());
        return;
    }
    match reinstate() {
        Ok(()) => eprintln!("Moved the member's files back."),
        Err(error) => eprintln!(
            "warning: failed to move the member's files back from {}: {error:#}",
            kept.display()
        ),
    }
}

/// Lets the new member take care of the certificates that the one in `kept` has managed. Call it as the owner of the directory.
pub(crate) fn hand_over_certificates(data_dir: &Path, kept: &Path) {
    if let Err(error) = kvorum_trust::inherit_managed(kept, data_dir) {
        eprintln!(
            "warning: the new member does not renew the earlier one's managed certificates: {error}"
        );
    }
}

/// Checks that a restore can use a directory once [`move_member`] has run, which leaves foreign entries in place.
pub(crate) fn check_empty_after_move(dir: &Path) -> Result<()> {
    if check_empty(dir).is_ok() {
        return Ok(());
    }
    check_not_reinstating(dir)?;
    check_is_data_dir(dir)?;

    match foreign_entry(dir)? {
        None => Ok(()),
        Some(name) => bail!(
            "{} contains {name:?}, which is not a file of the member\nMove it out of the directory, and retry.",
            dir.display()
        ),
    }
}

/// Rejects a directory that has foreign files and no identity. A mistyped path, such as /var, would otherwise lose its
/// folder `log` or `pki`, because a member has folders with these names.
fn check_is_data_dir(dir: &Path) -> Result<()> {
    if dir.join(IDENTITY).exists() {
        return Ok(());
    }

    match foreign_entry(dir)? {
        None => Ok(()),
        Some(name) => bail!(
            "nothing was moved: {} has no member, and contains {name:?}\nSpecify the member's directory with --data-dir, \
             or move that entry out.",
            dir.display()
        ),
    }
}

/// Returns the name of an entry that belongs neither to a member nor to its host.
fn foreign_entry(dir: &Path) -> Result<Option<String>> {
    let entries = fs::read_dir(dir).with_context(|| format!("failed to list {}", dir.display()))?;
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !is_own_entry(&name) && !is_host_entry(&name) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Adds the settings that the data directory has saved, such as the name and the address, so that they outlast its member.
pub(crate) fn add_saved_settings(settings: &HostSettings, flags: &mut Flags) {
    let given = settings.explicit_flags();
    let mut saved = settings.flags_for_new_data_dir();
    saved.retain(|flag| !given.contains(flag));
    flags.extend(saved);
}
