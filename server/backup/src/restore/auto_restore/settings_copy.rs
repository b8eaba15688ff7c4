//! Local copy of the cluster settings, so that a member keeps its quota and notification channels when it restores
//! itself. Backups omit the settings, because a restore elsewhere must not act as the original cluster.
//!
//! The file has the cluster ID in its first line, and the settings in its second. Secrets stay sealed.

use std::error::Error;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_member::settings::{ChangeAuthor, PreparedUpdate};
use kvorum_member::{AuthInfo, MemberHandle};
use tracing::{info, warn};

use super::{REPORT, sync, write_synced};
use crate::target::spool::DIRECTORY;

const FILE: &str = "settings";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Reapplies the copy after an automatic restore, and then keeps it current until the member stops.
pub async fn keep_settings(handle: MemberHandle, data_dir: PathBuf) {
    let mut changes = handle.settings().subscribe();
    handle.ready().await;

    let mut has_warned = false;
    loop {
        match synchronize(&handle, &data_dir).await {
            Ok(()) if changes.changed().await.is_err() => return,
            Ok(()) => has_warned = false,
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    warn!(%error, "failed to synchronize the copy of the cluster settings; retrying");
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn synchronize(
    handle: &MemberHandle,
    data_dir: &Path,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let path = data_dir.join(DIRECTORY).join(FILE);
    let report = data_dir.join(REPORT);
    let (saved, was_restored) = tokio::task::spawn_blocking({
        let path = path.clone();
        move || {
            (
                fs::read_to_string(path).unwrap_or_default(),
                report.exists(),
            )
        }
    })
    .await?;

    // A restore changes the cluster ID. Settings that an administrator has entered since then take precedence.
    let cluster_id = format!("{:016x}", handle.identity().cluster_id.0);
    let settings = handle.settings();
    let mut current = settings.export();
    let earlier = saved
        .split_once('\n')
        .filter(|(id, _)| was_restored && *id != cluster_id);
    let earlier = earlier.and_then(|(_, update)| PreparedUpdate::decode(update));
    if let Some(earlier) = earlier.filter(|earlier| current.is_empty() && !earlier.is_empty()) {
        let author = ChangeAuthor {
            auth_info: AuthInfo::internal(),
            name: "automatic restore".to_owned(),
            source: String::new(),
        };
        settings.commit(&author, earlier.clone()).await?;
        info!("restored the cluster settings");
        current = earlier;
    }

    let text = format!("{cluster_id}\n{}", current.encode());
    if text != saved {
        tokio::task::spawn_blocking(move || replace(&path, &text)).await??;
    }
    Ok(())
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    let staged = path.with_extension("new");

    fs::create_dir_all(dir)?;
    write_synced(&staged, text)?;
    fs::rename(&staged, path)?;
    sync(dir)
}
