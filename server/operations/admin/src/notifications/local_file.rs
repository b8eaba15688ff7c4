//! Keeps unsaved notifications in the data directory, so that a restart without a quorum does not repeat them. The file
//! exists only while there are any.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_host::durable;
use kvorum_notify::Entry;
use kvorum_pki::secret_files;
use kvorum_storage::data_dir::KEPT_SUFFIX;
use kvorum_types::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::warn;

const NAME: &str = "notifications.json";
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Content {
    /// The directory may be reused for another member. The cluster ID would not do, because a recovery changes it.
    member_id: u64,
    entries: Vec<Entry>,
}

/// Reads the file, and starts a task that writes every value sent to the result. A full or stalled disk therefore does
/// not delay notifications.
pub(super) async fn open(data_dir: PathBuf, member_id: u64) -> watch::Sender<Vec<Entry>> {
    let path = data_dir.join(NAME);
    let content = blocking(move || read(&path));
    let entries = match content.await {
        Ok(content) if content.member_id == member_id => content.entries,
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            warn!(%error, "failed to read unsaved notifications");
            Vec::new()
        }
        _ => Vec::new(),
    };

    let (sender, receiver) = watch::channel(entries);
    tokio::spawn(keep_current(data_dir, member_id, receiver));
    sender
}

/// Reads the file. One of an unknown format is renamed, because the next write would replace it.
fn read(path: &Path) -> io::Result<Content> {
    let json = std::fs::read(path)?;
    serde_json::from_slice(&json).or_else(|_| {
        let now_ms = Timestamp::now().unix_ms();
        let kept = path.with_added_extension(format!("{now_ms}{KEPT_SUFFIX}"));
        durable::rename(path, &kept)?;
        Err(io::Error::other(format!(
            "unknown format; the file is kept as {}",
            kept.display()
        )))
    })
}

async fn keep_current(data_dir: PathBuf, member_id: u64, mut entries: watch::Receiver<Vec<Entry>>) {
    let mut is_failing = false;
    while is_failing || entries.changed().await.is_ok() {
        let content = Content {
            member_id,
            entries: entries.borrow_and_update().clone(),
        };
        let data_dir = data_dir.clone();
        let result = blocking(move || write(&data_dir, &content)).await;

        if let Err(error) = &result {
            if !is_failing {
                warn!(%error, "failed to write unsaved notifications; retrying");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        is_failing = result.is_err();
    }
}

fn write(data_dir: &Path, content: &Content) -> io::Result<()> {
    if !content.entries.is_empty() {
        let json = serde_json::to_vec(content)?;
        return secret_files::write_secret(data_dir, NAME, &json).map_err(io::Error::other);
    }

    match std::fs::remove_file(data_dir.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
