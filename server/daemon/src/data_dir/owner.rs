//! Data directory ownership: all files must belong to the user that the member runs as.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use kvorum_pki::safe_path;
use kvorum_storage::data_dir::PKI;
use kvorum_types::shell_quote;

use crate::host::file_owner::{as_user, as_user_of, ids, user};

fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

fn owner_of(path: &Path) -> Option<u32> {
    path.metadata().ok().map(|metadata| metadata.uid())
}

/// Returns the owner of a directory or, if it does not exist, of its nearest existing ancestor, where it would be
/// created.
fn owner_of_nearest(dir: &Path) -> Result<u32> {
    let context = || format!("failed to access {}", dir.display());
    for ancestor in std::path::absolute(dir).with_context(context)?.ancestors() {
        match safe_path::metadata(ancestor) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            found => return Ok(found.with_context(context)?.uid()),
        }
    }
    bail!(context())
}

/// Returns the name of a user, if the system knows it.
fn user_name(uid: u32) -> Option<String> {
    let name = user(uid);
    name.parse::<u32>().is_err().then_some(name)
}

/// Returns a user in the form that `sudo -u` accepts.
fn for_sudo(uid: u32) -> String {
    shell_quote(&user_name(uid).unwrap_or_else(|| format!("#{uid}")))
}

/// If this process is root and another user owns the directory (or its nearest ancestor), returns that user's IDs.
///
/// An owner without a passwd entry is ignored: a container image need not know the owner of a volume, and its member
/// runs as root.
fn other_owner(data_dir: &Path) -> Result<Option<(u32, u32)>> {
    if own_uid() != 0 {
        return Ok(None);
    }

    let owner = owner_of_nearest(data_dir)?;
    let name = user_name(owner).filter(|_| owner != 0);
    Ok(name.and_then(|name| ids(&name)))
}

/// Calls `f` as the owner of the data directory if this process is root, and directly otherwise.
pub fn as_owner<T>(data_dir: &Path, f: impl FnOnce() -> Result<T>) -> Result<T> {
    match other_owner(data_dir)? {
        Some(owner) => {
            as_user(owner, f).context("failed to switch to the owner of the data directory")?
        }
        None => f(),
    }
}

/// Like [`as_owner`], for reading a data directory or a copy that only root can reach.
pub fn read_as_owner<T>(data_dir: &Path, f: impl FnOnce() -> Result<T>) -> Result<T> {
    match other_owner(data_dir)? {
        Some(owner) => as_user_of(data_dir, owner, f)
            .context("failed to switch to the owner of the data directory")?,
        None => f(),
    }
}

/// Fails if root is about to write to another user's directory, because the member could not read the resulting files.
/// `command` is the command line to suggest with `sudo -u`.
///
/// Other users are not checked: they can write only where that is intended, as in a group-writable volume.
pub fn check(data_dir: &Path, command: &str) -> Result<()> {
    let Some((owner, _)) = other_owner(data_dir)? else {
        return Ok(());
    };

    let name = if data_dir.exists() {
        data_dir.display().to_string()
    } else {
        format!(
            "the directory in which {} would be created",
            data_dir.display()
        )
    };
    bail!(
        "{name} belongs to user {}, who could not read files written by root; nothing was sent or changed. Run \
         the command as that user:\n  sudo -u {} kvorum {command}",
        user(owner),
        for_sudo(owner)
    )
}

/// Returns advice if ownership prevents this process from using the data directory.
pub(crate) fn advice(data_dir: &Path) -> Option<String> {
    let own = own_uid();
    let name = data_dir.display();
    let owner = owner_of(data_dir)?;
    if owner != own && owner != 0 {
        return Some(format!(
            "{name} belongs to user {}, but this process runs as user {}; run it as the owner, with sudo -u {} or \
             User= in its unit",
            user(owner),
            user(own),
            for_sudo(owner)
        ));
    }

    // Root can read all files regardless of their owner.
    let has_foreign_files = own != 0 && (owner != own || is_mixed(data_dir, own));
    has_foreign_files.then(|| {
        format!(
            "{name} or a file in it belongs to another user, but this process runs as user {}; run chown -R {own} {}",
            user(own),
            shell_quote(&data_dir.to_string_lossy())
        )
    })
}

/// Returns `true` if the data directory or its `pki` directory contains files of another user.
fn is_mixed(data_dir: &Path, uid: u32) -> bool {
    [data_dir.to_owned(), data_dir.join(PKI)].iter().any(|dir| {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let mut owners = entries.filter_map(|entry| entry.metadata().ok());
        owners.any(|metadata| metadata.uid() != uid)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::chown;

    use super::*;

    #[test]
    fn rejects_root_in_directory_of_known_user() {
        let dir = std::env::temp_dir().join(format!("kvorum-owner-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("write");
        let inner = dir.join("a/b");
        check(&inner, "join").expect("allowed");

        // "nobody" has a passwd entry on every system; the other ID does not.
        let nobody = 65_534;
        let unknown = 54_321;
        if own_uid() == 0 && user_name(nobody).is_some() {
            chown(&dir, Some(nobody), None).expect("is root");
            for path in [&dir, &inner] {
                let error = check(path, "join T")
                    .expect_err("owned by another user")
                    .to_string();
                assert!(error.contains("sudo -u nobody kvorum join T"), "{error}");
            }

            chown(&dir, Some(unknown), None).expect("is root");
            check(&inner, "join").expect("allowed");
        }

        let _ = std::fs::remove_dir_all(&dir);
    }
}
