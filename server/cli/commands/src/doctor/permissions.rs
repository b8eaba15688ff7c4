//! Checks that other users can neither read nor change a member's configuration, data and private keys.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use kvorum_daemon::config::HostSettings;
use kvorum_daemon::host::file_owner::{OTHERS, group, ids, mode, user};
use kvorum_storage::data_dir::{FILE_SYSTEM_ENTRIES, PKI};
use kvorum_types::shell_quote;

use super::finding::{Finding, Verdict};

/// `config` is the configuration file, if one is used.
pub(super) fn check(settings: &HostSettings, config: Option<&Path>) -> Vec<Finding> {
    let data_dir = &settings.data_dir;
    let mut verdicts = Vec::new();
    if let Some(path) = config {
        verdicts.extend([config_mode(path, data_dir), config_owner(path, data_dir)]);
    }
    verdicts.extend([data_mode(data_dir), data_owner(data_dir)]);
    verdicts.extend(private_keys(settings).iter().map(|path| key_mode(path)));

    let finding = |verdict| Finding {
        subject: "permissions".to_owned(),
        verdict,
    };
    verdicts.into_iter().map(finding).collect()
}

fn stat(path: &Path) -> Result<Metadata> {
    fs::metadata(path).with_context(|| path.display().to_string())
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> String {
    shell_quote(&path.to_string_lossy())
}

fn config_mode(path: &Path, data_dir: &Path) -> Verdict {
    let name = path.display();
    let metadata = stat(path)?;
    let mode = mode(&metadata);
    match mode & (OTHERS | 0o111) {
        0 => Ok(format!("{name} has mode {mode:o}")),
        // The service user needs group access to read a file owned by root.
        0o040 if member_ids(data_dir).is_some_and(|(_, gid)| gid == metadata.gid()) => Ok(format!(
            "{name} has mode {mode:o}, and belongs to the member's group"
        )),
        _ => {
            let file = quoted(path);
            // With mode 600, the member could not read another user's file.
            match member_ids(data_dir).filter(|(uid, _)| ![0, metadata.uid()].contains(uid)) {
                Some((_, gid)) => bail!(
                    "{name} has mode {mode:o}; run chgrp {} {file} && chmod 640 {file}",
                    group(gid)
                ),
                None => bail!("{name} has mode {mode:o}; run chmod 600 {file}"),
            }
        }
    }
}

fn config_owner(path: &Path, data_dir: &Path) -> Verdict {
    let name = path.display();
    let metadata = stat(path)?;
    let uid = metadata.uid();
    let gid = metadata.gid();
    let owner = format!("{}:{}", user(uid), group(gid));
    let (member, member_gid) = member_ids(data_dir).unwrap_or_default();
    if [0, member].contains(&uid) && [0, member_gid].contains(&gid) {
        Ok(format!("{name} is owned by {owner}"))
    } else {
        bail!(
            "{name} is owned by {owner}; run chown root:{} {}",
            group(member_gid),
            quoted(path)
        )
    }
}

/// Returns the member's user and group IDs, taken from its data directory.
fn member_ids(data_dir: &Path) -> Option<(u32, u32)> {
    let dir = fs::metadata(data_dir).ok()?;

    // `chown USER` leaves a directory that root has created in root's group.
    let own = ids(&user(dir.uid())).filter(|_| dir.gid() == 0);
    Some(own.unwrap_or((dir.uid(), dir.gid())))
}

fn data_mode(dir: &Path) -> Verdict {
    for path in [dir.to_owned(), dir.join(PKI)] {
        let metadata = match stat(&path) {
            // The directory does not exist if the operator provides all certificates.
            Err(_) if path.ends_with(PKI) && !path.exists() => continue,
            metadata => metadata?,
        };
        let name = path.display();
        let mode = mode(&metadata);
        if mode & OTHERS != 0 {
            bail!("{name} has mode {mode:o}; run chmod 700 {}", quoted(&path));
        }
    }

    let mode = mode(&stat(dir)?);
    Ok(format!("{} has mode {mode:o}", dir.display()))
}

fn data_owner(dir: &Path) -> Verdict {
    let metadata = stat(dir)?;
    let name = dir.display();
    let owner = user(metadata.uid());
    if metadata.uid() == 0 {
        bail!(
            "{name} is owned by root; run the member as a dedicated user, and run chown -R USER {}",
            quoted(dir)
        );
    }

    match find_foreign_file(dir, metadata.uid()).with_context(|| name.to_string())? {
        Some(path) => bail!(
            "{name} is owned by {owner}, but {} is not; run chown -R {owner} {}",
            path.display(),
            quoted(dir)
        ),
        None => Ok(format!("{name} and its contents are owned by {owner}")),
    }
}

/// Returns a file in a directory that belongs to another user, if there is one.
pub(super) fn find_foreign_file(dir: &Path, uid: u32) -> std::io::Result<Option<PathBuf>> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // On a dedicated volume, these belong to root.
        if FILE_SYSTEM_ENTRIES
            .iter()
            .any(|name| entry.file_name() == *name)
        {
            continue;
        }

        let metadata = entry.metadata()?;
        if metadata.uid() != uid {
            return Ok(Some(entry.path()));
        }
        if metadata.is_dir()
            && let Some(path) = find_foreign_file(&entry.path(), uid)?
        {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Returns the files with the keys of the client and peer listeners.
fn private_keys(settings: &HostSettings) -> BTreeSet<PathBuf> {
    let managed = settings.data_dir.join(PKI).join("node.pem");
    [&settings.tls_files, &settings.peers.tls_files]
        .into_iter()
        .flatten()
        .map(|files| files.key.clone())
        .chain(managed.exists().then_some(managed))
        .collect()
}

fn key_mode(path: &Path) -> Verdict {
    let name = path.display();
    let mode = mode(&stat(path)?);
    if mode & OTHERS != 0 {
        bail!(
            "the key {name} has mode {mode:o}; run chmod 600 {}",
            quoted(path)
        );
    }
    Ok(format!("the key {name} has mode {mode:o}"))
}
