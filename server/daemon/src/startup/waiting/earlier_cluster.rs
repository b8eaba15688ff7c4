//! Searches outside the data directory for evidence that this site has had a cluster. If it has, creating a new cluster
//! would present an empty store to clients that expect their data.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use kvorum_backup::{BackupTarget, find_backups};
use kvorum_core::formation::Evidence;
use kvorum_pki::recovery_key::BackupKey;
use kvorum_pki::text_file;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::config::HostSettings;
use crate::error_chain::error_chain;

/// Time for which a round waits for the search of the backup target.
const RESULT_WAIT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The search of the backup target runs in the background, however long it takes. Meanwhile, the host must still join a
/// cluster that appears, and follow `kvorum init --start-empty`.
#[derive(Default)]
pub(super) struct Search {
    running: Option<JoinHandle<Result<Option<BackupTarget>>>>,
    last_error: Option<String>,
}

impl Search {
    pub(super) async fn run(&mut self, settings: &HostSettings) -> Evidence {
        if let Some(dir) = find_certificate_dir(settings) {
            return Evidence::Found(format!("{dir} has the certificate of an earlier CA"));
        }
        let Some(target) = &settings.backup.target else {
            return Evidence::None;
        };
        if !writes_backups(settings) {
            return Evidence::UnsearchedTarget;
        }

        let running = self.running.get_or_insert_with(|| {
            let delay = self.last_error.as_ref().map(|_| RETRY_DELAY);
            let key_file = settings.backup.key_file.as_ref().map(PathBuf::from);
            tokio::spawn(backups(target.clone(), key_file, delay.unwrap_or_default()))
        });
        if let Ok(ended) = timeout(RESULT_WAIT, running).await {
            *self = Self::default();
            match ended.unwrap_or_else(|error| Err(error.into())) {
                Ok(None) => return Evidence::EmptyTarget,
                Ok(Some(folder)) => {
                    return Evidence::Found(format!("{folder} has backups of this site"));
                }
                Err(error) => self.last_error = Some(error_chain(&error)),
            }
        }

        let pending = || "the search has not finished yet".to_owned();
        Evidence::Unreadable(self.last_error.clone().unwrap_or_else(pending))
    }
}

/// A `backup-member` that names no serving host counts as unset, so that some host still searches.
fn writes_backups(settings: &HostSettings) -> bool {
    let serves = |name: &str| {
        let host = settings.declared_hosts().and_then(|hosts| hosts.get(name));
        host.is_some_and(|host| !host.is_arbiter)
    };
    let chosen = settings.backup.member.as_ref().filter(|name| serves(name));
    serves(&settings.name) && chosen.is_none_or(|name| *name == settings.name)
}

fn find_certificate_dir(settings: &HostSettings) -> Option<&String> {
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
    dirs.find(has_ca)
}

async fn backups(
    target: String,
    key_file: Option<PathBuf>,
    delay: Duration,
) -> Result<Option<BackupTarget>> {
    sleep(delay).await;

    // The key identifies this site's backups. If it is missing or invalid, any backup in the target counts as evidence.
    // An invalid key is reported later, by the running member.
    let key: Option<BackupKey> =
        key_file.and_then(|path| text_file::read_to_string(&path).ok()?.parse().ok());

    let target = tokio::task::spawn_blocking(move || BackupTarget::open(&target)).await??;
    Ok(find_backups(&target, key.as_ref(), None).await?)
}
