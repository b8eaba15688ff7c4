//! Saves snapshots atomically: the file is complete and synced before it gets its final name. `on_progress` gets the bytes received so far, and their total.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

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
/// Fails for `-`, and if `path` exists and is not a regular file.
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
    Ok(())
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
        let version = receive(client, &part, on_progress).await?;
        check(&part).map_err(Failure::error)?;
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

fn io_failure(action: &str, file: &Path, error: &io::Error) -> Failure {
    Failure::error(format!("failed to {action} {}: {error}", file.display()))
}

async fn receive(
    client: &Client,
    part: &Path,
    mut on_progress: impl FnMut(u64, u64),
) -> Result<String, Failure> {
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
    durable::sync_output(&out, part).map_err(|e| io_failure("sync", part, &e))?;
    Ok(version)
}
