//! Saving of snapshots: complete and synced before they get their name.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use kvorum_proto::etcdserverpb::SnapshotRequest;

use crate::client::endpoint::Endpoint;
use crate::failure::Failure;
use crate::session::{Client, credentials};

/// Saves a snapshot of the member at `endpoint`, and returns the version that it reports. `user` is a name, with or without
/// :password. A missing one is taken from `password`, or asked for. `check` sees the file before it gets its name.
///
/// # Errors
/// Returns an error if the member is unreachable or refuses, the stream breaks off, the file cannot be written, or
/// `check` rejects it. Nothing is left of it then.
pub async fn save_snapshot(
    endpoint: &Endpoint,
    user: Option<&str>,
    password: Option<&str>,
    file: &Path,
    check: impl FnOnce(&Path) -> Result<(), String>,
) -> Result<String, String> {
    let connection = endpoint.connect().await?;
    let log_in = async {
        let user = credentials(user, password, "Password: ")?;
        Client::new(connection).log_in(user).await
    };
    let client = log_in.await.map_err(|failure| failure.text)?;
    let saved = save(&client, file, check).await;
    saved.map_err(|failure| failure.text)
}

/// Saves a snapshot of the connected member.
pub(crate) async fn save(
    client: &Client,
    file: &Path,
    check: impl FnOnce(&Path) -> Result<(), String>,
) -> Result<String, Failure> {
    let mut part = file.to_owned().into_os_string();
    part.push(".part");
    let part = PathBuf::from(part);
    let saved = async {
        let version = receive(client, &part).await?;
        check(&part).map_err(Failure::error)?;
        put_in_place(&part, file).map_err(|e| failed("rename", &part, &e))?;
        Ok(version)
    };
    let saved = saved.await;
    if saved.is_err() {
        // Remove the incomplete file, which may not exist.
        let _ = fs::remove_file(&part);
    }

    saved
}

fn failed(what: &str, file: &Path, error: &io::Error) -> Failure {
    Failure::error(format!("{what} {}: {error}", file.display()))
}

async fn receive(client: &Client, part: &Path) -> Result<String, Failure> {
    // Readable by its owner only, as in etcdctl, because a snapshot contains all data.
    let mut out = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(part)
        .map_err(|e| failed("create", part, &e))?;

    let request = SnapshotRequest {};
    let mut pieces = client.wait(client.maintenance().snapshot(request)).await?;
    let mut version = String::new();
    let mut remaining = None;
    while let Some(piece) = client.next(&mut pieces).await? {
        let written = out.write_all(&piece.blob);
        written.map_err(|e| failed("write", part, &e))?;
        remaining = Some(piece.remaining_bytes);
        version = piece.version;
    }

    if remaining != Some(0) {
        return Err(Failure::error("the snapshot ended early"));
    }
    out.sync_all().map_err(|e| failed("sync", part, &e))?;
    Ok(version)
}

fn put_in_place(part: &Path, file: &Path) -> io::Result<()> {
    fs::rename(part, file)?;
    let parent = file.parent().filter(|p| !p.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
