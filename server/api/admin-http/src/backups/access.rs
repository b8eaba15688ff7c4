//! Lets an administrator's reads of keys continue in the backups.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use kvorum_admin_api::backups::{BackupInventory, OpenBackupRequest};
use kvorum_backup::{BackupFile, ExcerptPlan, FileSource, Selection};
use kvorum_keys::store::KeyStore;
use kvorum_keys::store::past::{BackupAccess, BackupMember};
use kvorum_member::{Actor, AdminError, ConnectionInfo};

use super::download;
use super::source::BackupSource;
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;

/// Returns `store` with the backups, if the caller may read them.
pub(crate) fn with_backups(
    store: &KeyStore,
    console: &Arc<ConsoleState>,
    caller: &ConsoleCaller,
    peer: &ConnectionInfo,
) -> KeyStore {
    if !caller.is_root() {
        return store.clone();
    }
    store.with_backups(Arc::new(Access {
        console: Arc::clone(console),
        reader: caller.reader(peer),
    }))
}

struct Access {
    console: Arc<ConsoleState>,
    reader: Actor,
}

impl BackupAccess for Access {
    fn reader(&self) -> &Actor {
        &self.reader
    }

    fn find_member(&self) -> BoxFuture<'_, Result<Box<dyn BackupMember>, AdminError>> {
        async {
            let (source, inventory) = BackupSource::readable(&self.console).await?;
            Ok(Box::new(Member { source, inventory }) as Box<dyn BackupMember>)
        }
        .boxed()
    }
}

struct Member {
    source: BackupSource,
    inventory: BackupInventory,
}

impl BackupMember for Member {
    fn inventory(&self) -> &BackupInventory {
        &self.inventory
    }

    fn plan(
        &self,
        point: OpenBackupRequest,
        selection: Option<Selection>,
    ) -> BoxFuture<'_, Result<ExcerptPlan, AdminError>> {
        self.source.plan(point, selection).boxed()
    }

    fn download(&self, files: Vec<BackupFile>, is_needed: &Arc<()>) -> Box<dyn FileSource> {
        download::start(self.source.clone(), files, is_needed)
    }
}
