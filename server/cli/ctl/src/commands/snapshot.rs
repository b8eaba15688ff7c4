//! Saves snapshots atomically: the file is complete and synced before it gets its final name. `on_progress` gets the bytes received so far, and their total.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::{panic, thread};

use kvorum_host::durable;
use kvorum_pki::safe_path;
use kvorum_proto::etcdserverpb::SnapshotRequest;

use crate::client::endpoint::Endpoint;
use crate::failure::Failure;
use crate::session::{Client, credentials};

/// Checks that a command may create or replace the file at `path`.
///
/// Output files get their name by a rename. That would replace a pipe, a device or a link such as `/dev/stdout`, and its
/// reader would get nothing.
///
/// # Errors
/// Fails for `-`, and if `path` exists and is not a regular file, or is among the files of a member.
pub fn check_output_file(path: &Path) -> Result<(), Failure> {
    if path == Path::new("-") {
        return Err(Failure::bad_args(
            "writing to standard output is not supported; specify a file",
        ));
    }

    // Any other problem with the path is reported when the file is created.
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Failure::bad_args(format!(
            "{} is a directory, link, pipe or device; specify a regular file",
            path.display()
        )));
    }

    if is_member_file(path) {
        return Err(Failure::bad_args(format!(
            "{} exists in the data directory of a member, and is not overwritten; specify another file",
            path.display()
        )));
    }
    Ok(())
}

/// Returns `true` if a file exists in a member's data directory, or in its folder `log` or `pki`.
fn is_member_file(path: &Path) -> bool {
    let Ok(file) = path.canonicalize() else {
        return false;
    };

    let is_data_dir = |dir: &Path| dir.join("member.json").exists();
    file.parent().is_some_and(|dir| {
        let is_member_folder = dir.ends_with("log") || dir.ends_with("pki");
        is_data_dir(dir) || (is_member_folder && dir.parent().is_some_and(is_data_dir))
    })
}

/// Saves a snapshot of the member at `endpoint` and returns the version that it reports. No file is left on failure.
///
/// `user` is `NAME` or `NAME:PASSWORD`. Without a password there or in `password`, the user is prompted for one.
/// `check` validates the file before it gets its final name.
pub async fn save_snapshot<E: Display>(
    endpoint: &Endpoint,
    user: Option<&str>,
    password: Option<&str>,
    file: &Path,
    check: impl FnOnce(&Path) -> Result<(), E>,
    on_progress: impl FnMut(u64, u64),
) -> Result<String, Failure> {
    let connection = endpoint.connect().await.map_err(Failure::error)?;
    let user = credentials(user, password, "Password: ")?;
    let client = Client::new(connection).log_in(user).await?;
    save(&client, file, check, on_progress).await
}

/// Saves a snapshot of the connected member.
pub(crate) async fn save<E: Display>(
    client: &Client,
    file: &Path,
    check: impl FnOnce(&Path) -> Result<(), E>,
    on_progress: impl FnMut(u64, u64),
) -> Result<String, Failure> {
    let mut part = file.to_owned().into_os_string();
    part.push(".part");
    let part = PathBuf::from(part);
    let saving = async {
        let (out, version) = receive(client, &part, on_progress).await?;
        sync_and_check(&out, &part, check)?;
        durable::rename_output(&part, file).map_err(|e| io_failure("rename", &part, &e))?;
        Ok(version)
    };
    let saved = saving.await;
    if saved.is_err() {
        // Remove the incomplete file, which may not exist.
        let _ = safe_path::remove_file(&part);
    }

    saved
}

/// Checks a file while the disk writes it.
fn sync_and_check<E: Display>(
    out: &File,
    part: &Path,
    check: impl FnOnce(&Path) -> Result<(), E>,
) -> Result<(), Failure> {
    let sync_failure = |error| io_failure("sync", part, &error);
    thread::scope(|scope| {
        let syncing = thread::Builder::new()
            .spawn_scoped(scope, || durable::sync_output(out, part))
            .map_err(sync_failure)?;
        let checked = check(part);

        let synced = syncing.join();
        let synced = synced.unwrap_or_else(|payload| panic::resume_unwind(payload));
        synced.map_err(sync_failure)?;
        checked.map_err(Failure::error)
    })
}

fn io_failure(action: &str, file: &Path, error: &io::Error) -> Failure {
    Failure::error(format!("failed to {action} {}: {error}", file.display()))
}

async fn receive(
    client: &Client,
    part: &Path,
    mut on_progress: impl FnMut(u64, u64),
) -> Result<(File, String), Failure> {
    // As in etcdctl, only the owner may read the file, because a snapshot contains all data. A file left by an
    // earlier attempt could have a wider mode, or be a link.
    let _ = safe_path::remove_file(part);
    let mut out = safe_path::create_new(part).map_err(|e| io_failure("create", part, &e))?;

    let request = SnapshotRequest {};
    let mut chunks = client.wait(client.maintenance().snapshot(request)).await?;
    let mut version = String::new();
    let mut remaining = None;
    let mut received = 0;
    while let Some(chunk) = client.next(&mut chunks).await? {
        let written = out.write_all(&chunk.blob);
        written.map_err(|e| io_failure("write", part, &e))?;
        remaining = Some(chunk.remaining_bytes);
        version = chunk.version;

        received += chunk.blob.len() as u64;
        on_progress(received, received.saturating_add(chunk.remaining_bytes));
    }

    if remaining != Some(0) {
        return Err(Failure::error("the snapshot stream ended unexpectedly"));
    }
    Ok((out, version))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kvorum_test_support::TempDir;

    use super::*;

    #[test]
    fn output_never_replaces_a_file_of_a_member() {
        let temp = TempDir::new();
        let dir = temp.join("data");
        let files = ["state.redb", "log/segment", "pki/key"].map(|name| dir.join(name));
        for file in &files {
            fs::create_dir_all(file.parent().expect("has a parent")).expect("creates");
            fs::write(file, "").expect("writes");
            assert!(check_output_file(file).is_ok(), "there is no member yet");
        }

        fs::write(dir.join("member.json"), "").expect("writes");
        for file in &files {
            assert!(check_output_file(file).is_err(), "{}", file.display());
        }
        assert!(check_output_file(&dir.join("new.db")).is_ok());
    }
}
