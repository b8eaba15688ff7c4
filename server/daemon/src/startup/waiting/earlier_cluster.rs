//! Searches outside the data directory for evidence that this site has had a cluster. If it has, creating a new cluster
//! would present an empty store to clients that expect their data.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use kvorum_backup::{BackupTarget, find_backups};
use kvorum_pki::recovery_key::BackupKey;
use kvorum_pki::text_file;
use tracing::warn;

use crate::config::HostSettings;
use crate::error_chain::error_chain;

const TARGET_TIMEOUT: Duration = Duration::from_secs(30);

/// Describes the evidence, if there is any.
pub(super) async fn find(settings: &HostSettings) -> Option<String> {
    let mut dirs = settings
        .applications
        .iter()
        .filter_map(|application| application.certificate_dir.as_ref());
    let has_ca = |dir: &&String| {
        let found = Path::new(dir).join("ca.crt").symlink_metadata();
        !found.is_err_and(|error| {
            matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
        })
    };
    if let Some(dir) = dirs.find(has_ca) {
        return Some(format!("{dir} has the certificate of an earlier CA"));
    }

    // A site must be able to start without its uplink, so an unreachable target is no evidence.
    let target = settings.backup.target.as_ref()?;
    let listed = tokio::time::timeout(TARGET_TIMEOUT, backups(settings, target.clone())).await;
    let folder = listed
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .unwrap_or_else(|error| {
            warn!(
                target,
                error = error_chain(&error),
                "failed to search the backup target for an earlier cluster"
            );
            None
        });
    folder.map(|folder| format!("{folder} has backups of this site"))
}

async fn backups(settings: &HostSettings, target: String) -> Result<Option<BackupTarget>> {
    // The key identifies this site's backups. If it is missing or invalid, any backup in the target counts as evidence.
    // An invalid key is reported later, by the running member.
    let key_file = settings.backup.key_file.as_ref();
    let key: Option<BackupKey> =
        key_file.and_then(|path| text_file::read_to_string(path).ok()?.parse().ok());

    let target = tokio::task::spawn_blocking(move || BackupTarget::open(&target)).await??;
    Ok(find_backups(&target, key.as_ref(), None).await?)
}
