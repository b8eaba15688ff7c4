//! Owner of a data directory: all its files belong to one user, and the member runs as that user.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use kvorum_pki::shell_quote;

use crate::data_dir::files::PKI;
use crate::host::file_owner::{as_user, ids, user};

fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

fn owner_of(path: &Path) -> Option<u32> {
    path.metadata().ok().map(|found| found.uid())
}

/// Returns the owner of a directory or, if it does not exist, of its nearest existing ancestor, where it would be
/// created.
fn owner_of_nearest(dir: &Path) -> Option<u32> {
    let whole = std::path::absolute(dir).ok()?;
    whole.ancestors().find_map(owner_of)
}

/// Returns the name of a user, if the system knows it.
fn known(uid: u32) -> Option<String> {
    let name = user(uid);
    name.parse::<u32>().is_err().then_some(name)
}

/// Returns a user in the form that `sudo -u` accepts.
fn for_sudo(uid: u32) -> String {
    shell_quote(&known(uid).unwrap_or_else(|| format!("#{uid}")))
}

/// Returns the user and group of a directory, or of that in which it would be made, if this is root and they are not.
/// An unknown owner does not count, as a container's image need not know the owner of a volume, and its member runs as
/// root.
fn other_owner(data_dir: &Path) -> Option<(u32, u32)> {
    let owner = owner_of_nearest(data_dir).filter(|owner| own_uid() == 0 && *owner != 0)?;
    ids(&known(owner)?)
}

/// Calls a function that writes to a data directory with the rights of its owner, if this is root.
///
/// # Errors
/// Returns the error of the function, or of the system if it refuses the change of the user.
pub(crate) fn as_owner<T>(
    data_dir: &Path,
    work: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    match other_owner(data_dir) {
        Some(owner) => as_user(owner, work).map_err(|error| error.to_string())?,
        None => work(),
    }
}

/// Rejects root in a directory of another user, whose member could not read files written by root. `words` is the
/// command line. Other users can write only where this is intended, as in a volume of a group.
///
/// # Errors
/// Returns an error with the right command if the directory belongs to another user.
pub(crate) fn check(data_dir: &Path, words: &str) -> Result<(), String> {
    let Some((owner, _)) = other_owner(data_dir) else {
        return Ok(());
    };

    let shown = if data_dir.exists() {
        data_dir.display().to_string()
    } else {
        format!(
            "the directory in which {} would be made",
            data_dir.display()
        )
    };
    Err(format!(
        "{shown} belongs to user {}, who could not read files written by root; nothing was sent or changed. Run \
         this as that user:\n  sudo -u {} kvorum {words}",
        user(owner),
        for_sudo(owner)
    ))
}

/// Returns the remedy for a data directory that this process cannot use because of its owner, or that of a file in it;
/// `None` if the owners are right.
pub(crate) fn advice(data_dir: &Path) -> Option<String> {
    let own = own_uid();
    let shown = data_dir.display();
    let owner = owner_of(data_dir)?;
    if owner != own && owner != 0 {
        return Some(format!(
            "{shown} belongs to user {}, and this process is user {}: run it as that user, with sudo -u {} or User= in its \
             unit",
            user(owner),
            user(own),
            for_sudo(owner)
        ));
    }

    // Root can read all files, so one command per file is enough.
    let foreign = own != 0 && (owner != own || is_mixed(data_dir, own));
    foreign.then(|| {
        format!(
            "{shown} or something in it belongs to another user, and this process is user {}: chown -R {own} {}",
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
        owners.any(|found| found.uid() != uid)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::chown;

    use super::*;

    #[test]
    fn only_root_is_kept_from_the_directory_of_a_known_user() {
        let dir = std::env::temp_dir().join(format!("kvorum-owner-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("writes");
        let inner = dir.join("a/b");
        assert_eq!(check(&inner, "join"), Ok(()));

        // The user "nobody" has a name on every system, and the other id has none.
        let nobody = 65_534;
        let unknown = 54_321;
        if own_uid() == 0 && known(nobody).is_some() {
            chown(&dir, Some(nobody), None).expect("is root");
            for path in [&dir, &inner] {
                let refused = check(path, "join T").expect_err("is another's");
                assert!(
                    refused.contains("sudo -u nobody kvorum join T"),
                    "{refused}"
                );
            }

            chown(&dir, Some(unknown), None).expect("is root");
            assert_eq!(check(&inner, "join"), Ok(()));
        }

        let _ = std::fs::remove_dir_all(&dir);
    }
}
